package quorum

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// gossipFailureTime is how long gossip may take to notice that a host has died.
const gossipFailureTime = 15 * time.Second

// awaitHostsDownInGossip waits until gossip sees none of the named hosts alive. It refuses the recovery at once if one of them answers.
func (r *Recoverer) awaitHostsDownInGossip(ctx context.Context, names []string) error {
	m := r.cfg.Mesh
	living := func() []gossip.Member {
		return slices.DeleteFunc(slices.Clone(m.Pool.Members()), func(h gossip.Member) bool {
			return h.Status != gossip.StatusAlive || !slices.Contains(names, h.Name)
		})
	}

	alive := living()
	errs := make([]error, len(alive))
	forEachInParallel(len(alive), func(i int) {
		h := alive[i]
		errs[i] = r.checkHostUnreachable(ctx, state.Host{Name: h.Name, ID: h.Tags[mesh.TagHostID]}, h.Tags[mesh.TagMesh])
	})
	if err := cmp.Or(errs...); err != nil {
		return err
	}

	for late := time.After(m.Pace.ScaleByLoad(gossipFailureTime)); ; {
		changed := m.Pool.Changed()
		var left []string
		for _, h := range living() {
			left = append(left, h.Name)
		}
		if len(left) == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-late:
			return refusalf("%s still answer gossip; leave them out of --lost, or switch them off", strings.Join(left, ", "))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// confirmLost returns the named hosts. It fails if the mesh does not know one of them, or if one answers this host.
func (r *Recoverer) confirmLost(ctx context.Context, st consensus.Status, logged *state.State, names []string) ([]state.Host, error) {
	members := mesh.ByName(r.cfg.Mesh.Pool.Members())
	lost, errs := make([]state.Host, len(names)), make([]error, len(names))
	forEachInParallel(len(names), func(i int) {
		h, enrolled := logged.Host(names[i])
		if gone, ok := logged.RevocationByHostName(names[i]); !enrolled {
			h = state.Host{Name: names[i], ID: members[names[i]].Tags[mesh.TagHostID]}
			if ok && h.ID == "" {
				h.ID = gone.ID
			}
		}
		if h.ID == "" {
			// This error is retryable: another survivor may yet turn up with a newer Raft log that does list the host.
			errs[i] = retryableRecoveryError{refusalf("there is no host %s in mesh %s (ganglion hosts)", clip.Text(h.Name), logged.MeshName())}
			return
		}

		addr := mesh.MemberOf(members, h).Tags[mesh.TagMesh]
		if j := slices.IndexFunc(st.Peers, func(p consensus.Peer) bool { return consensus.HostOf(p.ID) == h.ID }); addr == "" && j >= 0 {
			addr = st.Peers[j].Addr
		}
		lost[i], errs[i] = h, r.checkHostUnreachable(ctx, h, addr)
	})
	return lost, cmp.Or(errs...)
}

// checkHostUnreachable refuses the recovery if h answers at addr.
func (r *Recoverer) checkHostUnreachable(ctx context.Context, h state.Host, addr string) error {
	if h.ID != "" && addr != "" && r.cfg.Mesh.Links.HostIDAt(ctx, addr) == h.ID {
		return refusalf("host %s answers at %s; leave it out of --lost, or switch it off", h.Name, addr)
	}
	return nil
}
