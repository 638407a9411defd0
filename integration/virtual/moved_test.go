package virtual

import (
	"fmt"
	"testing"
	"time"
)

// TestAllHostsComeBackAtNewAddresses: after a power cut, the router gives each of three hosts
// a new address. All stored addresses are outdated; only one seed is valid.
func TestAllHostsComeBackAtNewAddresses(t *testing.T) {
	seeds(t, 2, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 3, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			m.Apply(App("web", 3))
			m.AwaitReady(20*time.Second, "web", 3)
			for _, h := range m.Hosts {
				h.Crash()
			}
			for i, h := range m.Hosts {
				h.Move(fmt.Sprintf("10.0.1.%d", i+1), "10.0.1.1")
				h.Start()
			}
			took := m.AwaitMembers(120*time.Second, 3) // cold start (L7)
			m.AwaitVoters(60*time.Second, 3)
			m.Apply(App("more", 3))
			m.AwaitReady(30*time.Second, "more", 3)
			m.AwaitReady(30*time.Second, "web", 3)
			t.Logf("a mesh again in %s", took)
		})
	})
}
