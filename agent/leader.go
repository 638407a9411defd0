package agent

import (
	"context"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates"
)

// newLeader builds the loop that plans while this host leads, and the work that runs beside it.
func (m *meshMember) newLeader() *leader.Leader {
	return leader.New(leader.Config{
		Mesh: m.membership(), Tags: m.tags, Dialer: m.cfg.network(), Freeze: m.freeze, Events: m.events.eventLog,
		Lease: m.cfg.seams().Lease, Names: m.network.names.Latest, OnLead: m.cfg.seams().Lead, ProgramArch: m.packages.programArch, Guard: m.panics, Logger: m.log,
		Beside: func(ctx context.Context, node *consensus.Node) {
			var chores sync.WaitGroup
			defer chores.Wait()
			chores.Go(func() { m.data.backups.RunWhileLeader(ctx, node) })
			chores.Go(func() { certificates.IssueAndRenew(ctx, m.certificatesConfig(), node) })
			chores.Go(func() { m.notifier.RunAsLeader(ctx, node) })
			m.live.RunAsLeader(ctx, node)
		},
	})
}
