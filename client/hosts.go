package client

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// Hosts lists the hosts of the mesh.
func (c *Client) Hosts(ctx context.Context) ([]api.Host, error) {
	return get[[]api.Host](ctx, c, "/v1/hosts", nil)
}

// HostsWithData is Hosts with the data that apps have on each host.
func (c *Client) HostsWithData(ctx context.Context) ([]api.Host, error) {
	return get[[]api.Host](ctx, c, "/v1/hosts", url.Values{"data": {"true"}})
}

func hostPath(host, verb string) string { return "/v1/hosts/" + url.PathEscape(host) + "/" + verb }

// Drain moves all copies off a host, and keeps new ones away until [Client.Undrain] is called. Copies that fit nowhere else
// are stopped only if req.Stop is set. Otherwise they stay, and [Change.Wait] fails with OutcomeNoPlace. If the host does not
// answer and may still run a copy, the outcome is OutcomeUnknown.
func (c *Client) Drain(ctx context.Context, host string, req api.DrainRequest) (*Change[struct{}], error) {
	_, err := postOnce[ignoredBody](ctx, c, hostPath(host, "drain"), req)
	// Any app may have to move off the host, so the wait watches all apps.
	judge := func(ctx context.Context, list []AppStatus) progressVerdict {
		hosts, err := c.Hosts(ctx)
		if err != nil {
			return progressVerdict{waitReason: err.Error()}
		}
		i := slices.IndexFunc(hosts, func(h api.Host) bool { return h.Name == host })
		if i < 0 {
			return failedVerdict(OutcomeSuperseded, AppStatus{}, "host %s is not in the mesh any more", host)
		}

		// The list may predate the end of the drain, and then lacks the copies that a lost host may still run.
		if hosts[i].Drain == topology.DrainDrained && hosts[i].Status != "alive" {
			if list, err = c.Apps(ctx); err != nil {
				return progressVerdict{waitReason: err.Error()}
			}
		}
		return drainVerdict(hosts[i], list, req.Stop)
	}
	return newChange(c, struct{}{}, err, waitCondition{host: host, judge: judge, progressResetsTimeout: req.MoveData, limit: waitLimit{timeout: 10 * time.Minute}})
}

// drainVerdict checks the progress of a drain. The drain counts as failed once the only remaining copies fit on no other
// host, unless the user has allowed stopping them.
func drainVerdict(h api.Host, list []AppStatus, mayStop bool) progressVerdict {
	switch h.Drain {
	case topology.DrainDrained: // a lost host counts as drained once no copy is placed on it
		var left AppStatus
		for _, st := range list {
			for _, cp := range st.Orphans {
				if cp.Host == h.Name {
					left.Orphans = append(left.Orphans, cp)
				}
			}
		}
		return judgeStop(left, "")
	case topology.DrainDraining:
	default:
		return failedVerdict(OutcomeSuperseded, AppStatus{}, "the drain was ended by somebody else (ganglion undrain)")
	}

	var stay []string
	first, moving := "", false
	data := map[string]topology.CopyData{}
	for _, st := range list {
		for _, d := range st.Data {
			if data[d.Copy] = d; d.Host == h.Name && d.Mirror != nil && d.Mirror.LastRound {
				first = d.Copy + ": its mirror gets the last writes"
			}
		}
		for _, cp := range st.Copies {
			if cp.Host != h.Name {
				continue
			}
			line := statustext.Copy(cp)
			if d := data[cp.ID]; d.Moving != nil {
				line = statustext.DescribeDataMove(d)
			}
			if cp.Stays != "" {
				line = cp.ID + " stays: " + textfile.OneLine(cp.Stays)
				stay = append(stay, line)
			} else if st.Kind != intent.KindPerHost {
				moving = true
			}
			if first == "" || cp.Stays == "" {
				first = line
			}
		}
	}

	if len(stay) > 0 && !moving && !mayStop {
		return progressVerdict{
			done: true, shortfall: failedVerdict(OutcomeNoPlace, AppStatus{}, "%s. Nothing else is left to move. To stop it there: "+
				"ganglion drain %s --yes; to take the host back: ganglion undrain %s", strings.Join(stay, "; "), h.Name, h.Name).fail,
		}
	}
	wait := fmt.Sprintf("%d copies are still on it", h.Copies)
	if first != "" {
		wait += ": " + first
	}
	return progressVerdict{waitReason: wait, progressFingerprint: wait}
}

// Undrain allows copies on a drained host again.
func (c *Client) Undrain(ctx context.Context, host string) error {
	return errorOnly(postOnce[ignoredBody](ctx, c, hostPath(host, "undrain"), nil))
}

// RemoveHost drains and decommissions a host, and returns the report that confirms that nothing of the host is left in the
// mesh. It repeats its request until the removal is done or timeout has passed, so the removal survives restarts of agents
// and changes of the leader.
func (c *Client) RemoveHost(ctx context.Context, host string, req api.RemoveRequest, timeout time.Duration) (api.Removal, error) {
	limit, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer c.showProgress("")
	answered, last := time.Now(), "nothing is known yet"
	for {
		now, err := postOnce[api.Removal](limit, c, hostPath(host, "remove"), req)
		switch {
		case err == nil && now.Done:
			return now, nil
		case err == nil:
			answered, last = time.Now(), now.Waiting
		case ctx.Err() != nil:
			return now, fmt.Errorf("remove %s: interrupted; it stays drained: remove it again, or take it back (ganglion undrain %s)", host, host)
		case limit.Err() == nil && (!Transient(err) || time.Since(answered) > readRetryLimit):
			return now, err
		}
		c.showProgress(host + ": " + last)
		if !sleep.For(limit, retryPause) && ctx.Err() == nil {
			return now, fmt.Errorf("remove %s: not done after %s: %s; remove it again, or take it back (ganglion undrain %s)", host, timeout, last, host)
		}
	}
}
