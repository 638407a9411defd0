package control

import (
	"context"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// AskHostsTimeout is how long AskHosts waits for the answers of all hosts.
const AskHostsTimeout = 3 * time.Second

// AskHosts sends a GET to every host that gossip sees alive. It returns the answers by host, and the names of the
// members that gave none.
func AskHosts[T any](
	ctx context.Context, pool *gossip.Pool, connections *mesh.HostConnections, path string, query url.Values,
) (answers map[string]T, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, AskHostsTimeout)
	defer cancel()
	members := pool.Members()
	alive := slices.DeleteFunc(aliveMembers(members), func(m gossip.Member) bool { return m.Tags[mesh.TagMesh] == "" })
	answers = callEachHost(ctx, alive, len(alive), func(ctx context.Context, m gossip.Member) (answer T, err error) {
		err = connections.ClientForMember(m).Get(ctx, path, query, &answer)
		return answer, err
	})
	for _, m := range members {
		if _, ok := answers[m.Name]; !ok && m.Status != gossip.StatusLeft {
			missing = append(missing, m.Name)
		}
	}
	return answers, missing
}

func aliveMembers(members []gossip.Member) []gossip.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m gossip.Member) bool { return m.Status != gossip.StatusAlive })
}

// callEachHost calls ask for each host, atOnce of them at a time. It returns the answers of the calls that succeed, by host.
func callEachHost[T any](ctx context.Context, hosts []gossip.Member, atOnce int, ask func(context.Context, gossip.Member) (T, error)) map[string]T {
	answers := map[string]T{}
	var mu sync.Mutex
	slots := make(chan struct{}, atOnce)
	var asking sync.WaitGroup
	for _, m := range hosts {
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			if answer, err := ask(ctx, m); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[m.Name] = answer
			}
		})
	}
	asking.Wait()
	return answers
}
