package virtual

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestMeshRecoversAfterAllHostsLosePower proves cold start (L7). All hosts lose power at once, and boot in a random order
// within a minute. Within 120 s of the last boot all know each other, a leader takes changes, and
// every app runs as declared. In every second history the voters boot last.
func TestMeshRecoversAfterAllHostsLosePower(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, size := range []struct{ hosts, seeds int }{{1, 1}, {2, 2}, {3, 4}, {9, 1}, {50, 1}} {
		t.Run(fmt.Sprintf("hosts=%d", size.hosts), func(t *testing.T) {
			if size.hosts > 9 {
				tiertest.Slow(t, "takes seconds of CPU time for one history")
			}
			seeds(t, size.seeds, func(t *testing.T, seed uint64) {
				Run(t, Config{Hosts: size.hosts, Seed: seed}, func(t *testing.T, m *Mesh) { coldStart(t, m, seed) })
			})
		})
	}
}

// TestNewHostsFormAMeshInAnyBootOrder: new hosts with a seed and a token boot in a random order, most of them
// before the seed. They are a mesh within 120 s of the last boot (L7).
func TestNewHostsFormAMeshInAnyBootOrder(t *testing.T) {
	const hosts = 9
	seeds(t, 2, func(t *testing.T, seed uint64) {
		token := filepath.Join(t.TempDir(), "token")
		Run(t, Config{Hosts: hosts, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Found()
			first, others := m.Hosts[0], slices.Clone(m.Hosts[1:])
			first.Crash()
			if err := os.WriteFile(token, []byte(m.token), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, h := range others {
				h.seeds, h.token = []string{first.Addr}, token
			}
			random := rand.New(rand.NewPCG(seed, 7))
			random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
			boot(random, slices.Insert(others, len(others)-1, first))
			took := m.AwaitMembers(120*time.Second, hosts)
			m.AwaitVoters(120*time.Second-took, targetVoters(hosts))
		})
	})
}

// boot switches hosts on in order, within a minute.
func boot(random *rand.Rand, hosts []*Host) {
	for _, h := range hosts {
		Sleep(time.Duration(random.Int64N(int64(time.Minute) / int64(len(hosts)))))
		h.Start()
	}
}

func coldStart(t *testing.T, m *Mesh, seed uint64) {
	n, random := len(m.Hosts), rand.New(rand.NewPCG(seed, 7))
	m.Form()
	single := intent.App{Name: "single", Singleton: true, Run: App("", 1).Run}
	m.Apply(App("web", n), single)
	m.AwaitReady(time.Minute, "web", n)
	m.AwaitReady(time.Minute, "single", 1)

	voters := m.AwaitVoters(time.Minute, targetVoters(n))
	for _, h := range m.Hosts {
		h.Crash()
	}
	Sleep(10 * time.Minute)
	order := slices.Clone(m.Hosts)
	random.Shuffle(n, func(i, j int) { order[i], order[j] = order[j], order[i] })
	if seed%2 == 1 {
		rank := func(h *Host) int { return min(slices.Index(voters, h.Name), 0) } // 0 for voters, else -1
		slices.SortStableFunc(order, func(a, b *Host) int { return rank(a) - rank(b) })
	}
	boot(random, order)
	took := m.Await(120*time.Second, "cold start", func(ctx context.Context) error {
		if err := errors.Join(m.Ready(ctx, "web", n), m.Ready(ctx, "single", 1)); err != nil {
			return err
		}
		return m.members(ctx, n)
	})
	m.Apply(App("new", 1))
	t.Logf("%d hosts are a mesh %s after the last boot", n, took)
	m.AwaitReady(30*time.Second, "new", 1)
	m.AwaitVoters(time.Minute, targetVoters(n))
}
