package virtual

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// watchFirewallNotes returns the first note of a host that blames a firewall within some time, or "".
func watchFirewallNotes(m *Mesh, leader *Host, within time.Duration) string {
	for end := time.Now().Add(within); time.Now().Before(end); Sleep(250 * time.Millisecond) {
		var hosts []api.Host
		m.must("list the hosts", m.Get(m.t.Context(), "/v1/hosts", nil, &hosts, leader))
		for _, h := range hosts {
			if strings.Contains(h.Note, "firewall") && h.Status != "failed" {
				return h.Note
			}
		}
	}
	return ""
}

func TestHostThatHasEndedIsNotBlamedOnAFirewall(t *testing.T) {
	for name, end := range map[string]func(*Host){"killed agent": (*Host).Kill, "power cut": (*Host).Crash} {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				leader := m.Leader()
				victim := m.but(leader, m.Hosts[0])[0]
				for phase := range 4 { // the ports are probed every 20 s
					Sleep(time.Minute + time.Duration(phase)*5*time.Second)
					end(victim)
					if note := watchFirewallNotes(m, leader, 20*time.Second); note != "" {
						t.Fatalf("after its end: %s", note)
					}
					awaitTroubleOfKind(m, troubles.HostLost)
					victim.Start()
					if note := watchFirewallNotes(m, leader, 20*time.Second); note != "" {
						t.Fatalf("after its return: %s", note)
					}
				}

				victim.SetInbound(false)
				if watchFirewallNotes(m, leader, 35*time.Second) == "" {
					t.Error("no note names the firewall of a host that runs")
				}
				victim.SetInbound(true)
			})
		})
	}
}
