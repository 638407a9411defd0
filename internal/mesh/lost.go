package mesh

import (
	"context"
	"fmt"

	"github.com/ganglion-mesh/ganglion/gossip"
)

// AwaitLost blocks until gossip no longer lists a live member at its present address, and returns an error that says
// so. It returns nil when ctx ends first. A connection to a host that has lost power reports nothing by itself, so the
// owner of a long-lived one closes it then.
func AwaitLost(ctx context.Context, pool *gossip.Pool, member gossip.Member) error {
	for seenAlive := member.Status == gossip.StatusAlive; ; {
		changed := pool.Changed()
		now, _ := gossip.Find(pool.Members(), member.Name)
		alive := now.Status == gossip.StatusAlive && now.Addr == member.Addr
		if seenAlive && !alive {
			return fmt.Errorf("host %s is lost", member.Name)
		}
		seenAlive = alive

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
