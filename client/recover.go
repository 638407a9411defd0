package client

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
)

// Recover starts a copy such as "db/0" from its mirror, a backup or kept data. Its present data goes to
// removed/. An app with one copy needs no number. Do not wait for a dry run.
func (c *Client) Recover(ctx context.Context, target string, req api.RecoverRequest) (*Change[api.RecoverResponse], error) {
	app, query := splitTarget(target)
	resp, err := post[api.RecoverResponse](ctx, c, appPath(app, "recover"), query, req)
	judge := func(_ context.Context, list []AppStatus) verdict { return judgeRecovery(resp, list) }
	if len(resp.Group) > 0 { // the mesh may have chosen another member
		app, _ = splitTarget(resp.Copy)
	}
	return newChange(c, resp, knownRoute(err), goal{app: app, judge: judge, renews: true, limit: limit{timeout: 10 * time.Minute}})
}

// judgeArrival checks whether a copy has its new data.
func judgeArrival(r api.RecoverResponse, list []AppStatus) verdict {
	if len(list) == 0 {
		return deleted(r.Copy)
	}
	st := list[0]
	for _, d := range st.Data {
		switch {
		case d.Copy != r.Copy:
		case d.Moving != nil && st.Group != nil:
			return verdict{wait: statustext.Group(st.Group), mark: fmt.Sprint(st.Group.Bytes, st.Group.Why)}
		case d.Moving != nil:
			return verdict{wait: statustext.Moving(d), mark: fmt.Sprint(d.Moving.Bytes)}
		case d.Number < r.Revision:
			return failed(OutcomeFailed, st, "it keeps its data on %s: %s", d.Host, cmp.Or(d.Stayed, "somebody else has ended the recovery"))
		}
	}
	return verdict{done: true}
}

// judgeRecovery checks whether a copy has its new data, and is ready on it if it is to run.
func judgeRecovery(r api.RecoverResponse, list []AppStatus) verdict {
	if v := judgeArrival(r, list); !v.done || len(list) == 0 {
		return v
	}
	st := list[0]
	for _, cp := range st.Copies {
		if cp.ID == r.Copy && st.Kind != intent.KindOnce && st.Kind != intent.KindSchedule && st.State != topology.AppStopped {
			v := verdict{done: cp.Host == r.To && (cp.Ready || cp.State == topology.CopyStopped), wait: statustext.Copy(cp)}
			if r.Backup == nil || !r.Backup.Dump {
				return v
			}
			if v.mark = cp.Why; cp.State == topology.CopyFailed { // Why has the progress of the load
				return failed(OutcomeFailed, st, "%s", v.wait)
			}
			return v
		}
	}
	return verdict{done: true}
}

// Kept lists the data that hosts keep and no copy uses. Agents of earlier releases report none.
func (c *Client) Kept(ctx context.Context) ([]topology.KeptData, error) {
	list, err := get[[]topology.KeptData](ctx, c, "/v1/kept", nil)
	if lacksRoute(err) {
		return nil, nil
	}
	return list, err
}

// DeleteKept deletes kept data for good.
func (c *Client) DeleteKept(ctx context.Context, id string) error {
	return knownRoute(errOf(remove[ignored](ctx, c, "/v1/kept/"+url.PathEscape(id))))
}

// BackUp backs up each copy of an app, or one such as "db/0", apart from its schedule.
func (c *Client) BackUp(ctx context.Context, target string) (*Change[api.BackupResponse], error) {
	app, query := splitTarget(target)
	resp, err := post[api.BackupResponse](ctx, c, appPath(app, "backup"), query, struct{}{})
	judge := func(_ context.Context, list []AppStatus) verdict { return judgeBackup(target, list) }
	return newChange(c, resp, knownRoute(err), goal{app: app, judge: judge, renews: true, limit: limit{timeout: 10 * time.Minute}})
}

// judgeBackup checks whether the requested backups of an app or copy have ended.
func judgeBackup(target string, list []AppStatus) verdict {
	if len(list) == 0 {
		return deleted(target)
	}
	var waits, failures []string
	for _, d := range list[0].Data {
		switch {
		case d.Copy != target && list[0].App != target:
		case d.Backup == nil && list[0].Data[0].Backup != nil: // its volumes are shared, and copy 0 has their files
		case d.Backup == nil:
			return failed(OutcomeSuperseded, list[0], "%s no longer declares a backup", list[0].App)
		case d.Backup.Pending:
			waits = append(waits, d.Copy+": "+pendingBackup(d))
		case d.Backup.Why != "":
			failures = append(failures, "back up "+d.Copy+": "+d.Backup.Why)
		}
	}
	switch wait := strings.Join(waits, "; "); {
	case wait != "":
		return verdict{wait: wait, mark: wait}
	case len(failures) > 0:
		return failed(OutcomeFailed, list[0], "%s", strings.Join(failures, "; "))
	}
	return verdict{done: true}
}

func pendingBackup(d topology.CopyData) string {
	atHome := d.Mirror == nil || d.Backup.Host == d.Host && d.Mirror.Host != "" // a mirror elsewhere would be the source
	if b := d.Backup; b.Total > 0 || atHome {
		return statustext.Backup(*b, time.Now())
	}
	for _, h := range d.Mirror.Holders {
		if h.Host == d.Backup.Host && h.Total > 0 {
			return "its first mirror has " + statustext.Progress(h.Done, h.Total)
		}
	}
	return cmp.Or(d.Mirror.Why, "its mirror is brought up to date")
}
