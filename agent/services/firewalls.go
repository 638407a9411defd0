package services

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/services/firewall"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// firewallGap is the least time between two rounds. A firewall loads in many transactions.
	firewallGap = 250 * time.Millisecond
	// lastFirewallRetry bounds the pause after a failed round, which doubles.
	lastFirewallRetry = 5 * time.Minute
)

// firewalls keeps the firewalls of other programs open for copies with a network of their own. It
// has a goroutine of its own, because iptables may wait for a lock and firewalld may be slow.
type firewalls struct {
	open   func(context.Context, firewall.Need) (firewall.Result, error)
	remove func(context.Context) error
	legacy func() uint64 // see firewall.LegacyDigest
	notes  *mesh.Notes
	log    *slog.Logger
	rules  chan struct{} // cap 1: the host's ruleset has changed

	noted int // the number of notes that are set
}

func newFirewalls(host firewall.Host, notes *mesh.Notes, log *slog.Logger) *firewalls {
	return &firewalls{open: host.Open, remove: host.Remove, legacy: firewall.LegacyDigest, notes: notes, log: log, rules: make(chan struct{}, 1)}
}

// run follows the directory until ctx ends. The rules stay afterwards. A round that changes
// nftables causes one more, which finds nothing to do.
func (f *firewalls) run(ctx context.Context, d *Directory) {
	var (
		done    *names.Network // of the last round
		digest  uint64
		due     = true
		backoff time.Duration // 0: the last round has succeeded
		retry   <-chan time.Time
	)
	for {
		s, changed := d.watch()
		network := s.view.Network
		if s.mode != api.ServicesKernel {
			network = nil
		}
		// Without the leader's table, a starting agent does not know that the network is gone.
		known := network != nil || s.current || s.mode != api.ServicesKernel
		if known && (due || !network.Equal(done)) {
			if done, due, retry = network, false, nil; network != nil {
				digest = f.legacy()
			}
			if f.round(ctx, network, s.observer.Name, backoff > 0) {
				backoff = 0
			} else {
				backoff = pause.Doubled(backoff, failureRetry, lastFirewallRetry)
				retry = time.After(backoff)
			}
			if !pause.For(ctx, firewallGap) {
				return
			}
		}
		var rules <-chan struct{}
		if done != nil {
			rules = f.rules
		}
		select { // the directory changes at least every mendEvery
		case <-ctx.Done():
			return
		case <-changed:
			due = due || done != nil && f.legacy() != digest
		case <-rules:
			due = true
		case <-retry:
			due = true
		}
	}
}

// round reports whether it has succeeded. Only a repeated failure gets a note, because a firewall
// that is just loading may refuse a change.
func (f *firewalls) round(ctx context.Context, network *names.Network, self string, failedBefore bool) bool {
	var result firewall.Result
	var err error
	failure := "the agent's rules are still in the firewall: "
	if network == nil {
		err = f.remove(ctx)
	} else {
		failure = "a firewall may block copies with their own network: "
		result, err = f.open(ctx, firewall.NeedOf(network, self))
	}
	if ctx.Err() != nil {
		return true
	}
	if result.Changed && err == nil {
		f.log.Info("changed the agent's rules in the host's firewall")
	}
	var notes []string
	if err != nil && failedBefore {
		notes = append(notes, failure+strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	for _, a := range result.Advice {
		notes = append(notes, a.Firewall+" blocks own networks; run on this host: "+strings.Join(a.Commands, " && "))
	}
	for i := range max(len(notes), f.noted) {
		text := ""
		if i < len(notes) {
			text = notes[i]
		}
		f.notes.Set(health.HostNetwork, "firewall "+strconv.Itoa(i), text)
	}
	f.noted = len(notes)
	return err == nil
}
