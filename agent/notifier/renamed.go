package notifier

import (
	"context"

	"github.com/ganglion-mesh/ganglion/consensus"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use RunAsLeader.
func (n *Notifier) Lead(ctx context.Context, node *consensus.Node) { n.RunAsLeader(ctx, node) }
