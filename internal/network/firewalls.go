package network

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/firewall"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const (
	// firewallSyncGap is the minimum time between two syncs, because a firewall loads its rules in many transactions.
	firewallSyncGap = 250 * time.Millisecond
	// maxFirewallRetry bounds the doubling delay after a failed sync.
	maxFirewallRetry = 5 * time.Minute
)

// firewallSyncer keeps the firewalls of other programs open for copies with a network of their own. It runs in its own
// goroutine, because iptables may wait for a lock and firewalld may be slow.
type firewallSyncer struct {
	open         func(context.Context, firewall.RequiredTraffic) (firewall.Result, error)
	remove       func(context.Context) error
	legacyDigest func() uint64 // returns a hash of the legacy iptables rules, to detect changes
	warnings     *mesh.HostWarnings
	log          *slog.Logger
	rulesChanged chan struct{} // cap 1: the host's ruleset has changed

	warningCount int // number of firewall warnings currently shown for this host
}

func newFirewallSyncer(host firewall.Host, warnings *mesh.HostWarnings, log *slog.Logger) *firewallSyncer {
	return &firewallSyncer{
		open: host.AllowTraffic, remove: host.RemoveAgentRules, legacyDigest: firewall.HashLegacyIPTablesRules,
		warnings: warnings, log: log, rulesChanged: make(chan struct{}, 1),
	}
}

// run syncs the firewalls whenever the network or the host's rules change, until ctx ends. The rules stay afterwards. A sync
// that changes nftables triggers one more sync, which finds nothing to do.
func (f *firewallSyncer) run(ctx context.Context, d *ServiceDirectory) {
	var (
		synced  *names.Network // the network of the last sync
		digest  uint64
		due     = true
		backoff time.Duration // 0 if the last sync succeeded
		retry   <-chan time.Time
	)
	for {
		s, changed := d.watch()
		network := s.view.Network
		if s.mode != api.ServicesKernel {
			network = nil
		}

		// Right after the agent starts, a nil network may only mean that its service table is stale. Wait for the leader's
		// table before removing firewall rules.
		known := network != nil || s.current || s.mode != api.ServicesKernel
		if known && (due || !network.Equal(synced)) {
			if synced, due, retry = network, false, nil; network != nil {
				digest = f.legacyDigest()
			}
			if f.syncOnce(ctx, network, s.observer.Name, backoff > 0) {
				backoff = 0
			} else {
				backoff = doubling.Next(backoff, failureRetry, maxFirewallRetry)
				retry = time.After(backoff)
			}
			if !sleep.For(ctx, firewallSyncGap) {
				return
			}
		}

		var rules <-chan struct{}
		if synced != nil {
			rules = f.rulesChanged
		}
		// Legacy iptables sends no change notifications, so its rules are polled on each service update. An update comes at
		// least every repairInterval.
		select {
		case <-ctx.Done():
			return
		case <-changed:
			due = due || synced != nil && f.legacyDigest() != digest
		case <-rules:
			due = true
		case <-retry:
			due = true
		}
	}
}

// syncOnce adds or removes the agent's firewall rules, and reports whether it succeeded. Problems become host warnings. A
// first failure raises no warning, because a firewall may refuse changes while it loads.
func (f *firewallSyncer) syncOnce(ctx context.Context, network *names.Network, self string, failedBefore bool) bool {
	var result firewall.Result
	var err error
	failure := "the agent's rules are still in the firewall: "
	if network == nil {
		err = f.remove(ctx)
	} else {
		failure = "a firewall may block copies with their own network: "
		result, err = f.open(ctx, firewall.RequiredTrafficFor(network, self))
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

	// If the previous sync raised more warnings than this one, clear the extra ones.
	for i := range max(len(notes), f.warningCount) {
		text := ""
		if i < len(notes) {
			text = notes[i]
		}
		f.warnings.Set(troubles.HostNetwork, "firewall "+strconv.Itoa(i), text)
	}
	f.warningCount = len(notes)
	return err == nil
}
