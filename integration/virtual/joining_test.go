package virtual

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// enrolOnly does the first half of a join: the host is on the roster, and has not gossiped yet.
func enrolOnly(t *testing.T, m *Mesh, name string) {
	t.Helper()
	token, _ := trust.ParseToken(m.token)
	csr, _, _ := trust.NewCSR(name)
	id, _ := mesh.CSRID(csr)
	from := &port{net: m.Net, host: m.Hosts[0].Name, ip: m.Hosts[0].Addr}
	if _, err := trust.JoinVia(t.Context(), from.Dial, m.Hosts[0].Addr+":7947", token, trust.JoinRequest{Host: name, HostID: id, CSR: csr}); err != nil {
		t.Fatal(err)
	}
}

// A host is joining until gossip knows it, also if gossip remembers a removed host of its name. It
// fails if it never appears.
func TestNewHostHasStatusJoiningUntilGossipKnowsIt(t *testing.T) {
	Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
		m.Form()
		leader := m.Leader()
		m.Hosts[3].Crash()
		awaitStatus(m, leader, "h4", "failed at "+m.Hosts[3].Addr)
		m.forceRemove(m.Hosts[3])
		enrolOnly(t, m, "h4")
		enrolOnly(t, m, "h5")
		Sleep(2 * time.Second)
		var hosts []api.Host
		if err := m.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil {
			t.Fatal(err)
		}
		for _, h := range hosts[3:] {
			if h.Status != "joining" || h.Note != "" || h.Addr != "" {
				t.Errorf("right after its enrolment: %+v", h)
			}
		}
		if about, err := m.About(t.Context()); err != nil || about.Held != "" {
			t.Errorf("held: %q, %v", about.Held, err)
		}
		awaitStatus(m, leader, "h4", "failed at ")
		awaitStatus(m, leader, "h5", "failed at ")
	})
}
