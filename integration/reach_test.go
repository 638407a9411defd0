package integration

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// closing is one way in which a firewall closes a port of the mesh.
type closing struct {
	port  int
	chain string // input or output
	proto []string
}

func (c closing) String() string {
	return fmt.Sprintf("%d %s %s", c.port, strings.Join(c.proto, "+"), c.chain)
}

// says returns the start of the note that names host, port and direction.
func (c closing) says(host string) string {
	if c.chain == "output" {
		return fmt.Sprintf("%s cannot reach port %d", host, c.port)
	}
	return fmt.Sprintf("%s cannot be reached at port %d", host, c.port)
}

var closings = []closing{
	{7946, "input", []string{"tcp", "udp"}},
	{7946, "output", []string{"tcp", "udp"}},
	{7946, "input", []string{"udp"}},
	{7947, "input", []string{"tcp"}},
	{7947, "output", []string{"tcp"}},
	{4222, "input", []string{"tcp"}},
	{4222, "output", []string{"tcp"}},
	{6222, "input", []string{"tcp"}},
	{6222, "output", []string{"tcp"}},
}

// matters reports whether a host of that role needs the port: only voters serve NATS.
func (c closing) matters(role string) bool {
	return role != "agent" || c.port != 6222 && (c.port != 4222 || c.chain == "output")
}

// firewall closes ports of a host, and with none opens all.
func firewall(t *testing.T, h *rig.Host, list ...closing) {
	t.Helper()
	rules := "table inet closed\ndelete table inet closed\n"
	if len(list) > 0 {
		chains := map[string]string{"input": "iif lo accept; ", "output": "oif lo accept; "}
		for _, c := range list {
			for _, proto := range c.proto {
				chains[c.chain] += fmt.Sprintf("%s dport %d drop; ", proto, c.port)
			}
		}
		rules += "table inet closed {\n"
		for _, name := range slices.Sorted(maps.Keys(chains)) {
			rules += fmt.Sprintf("chain %s { type filter hook %s priority 0; %s }\n", name, name, chains[name])
		}
		rules += "}\n"
	}
	cmd := exec.Command("nsenter", "--net="+h.Netns(), "--", "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(rules)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("nft on %s: %v\n%s", h.Name, err, out)
	}
}

// TestHostsCommandNamesEachClosedMeshPort closes each port of the mesh, in each direction and for UDP alone, on
// the leader, on another voter and on a host that is neither, three hosts of a mesh at a
// time and several meshes at once. ganglion hosts names host, port and direction, there
// are three voters, and the copies run on, unmoved.
func TestHostsCommandNamesEachClosedMeshPort(t *testing.T) {
	t.Parallel()
	const meshes = 5
	var rigs []*rig.Rig
	for range meshes {
		r := rig.New(t, 4)
		r.Start()
		r.Hosts[0].Must("apply", "--detach", r.Hosts[0].File("web.hcl", sleepers("web", 4)))
		rigs = append(rigs, r)
	}
	for first := 0; first < len(closings); first += meshes {
		var open []*shut
		for i := first; i < min(first+meshes, len(closings)); i++ {
			open = append(open, closeThree(t, rigs[i-first], i))
		}
		for _, s := range open {
			s.awaitNotes(t)
		}
		for _, s := range open {
			for _, h := range s.rig.Hosts {
				firewall(t, h)
			}
		}
		for _, s := range open {
			s.awaitOpen(t)
		}
	}
}

// shut is a mesh in which ports are closed.
type shut struct {
	rig     *rig.Rig
	from    *rig.Host // with all ports open
	begun   time.Time
	missing map[string]closing // by host
	web     topology.AppStatus // before
}

// closeThree closes one port each of a leader, another voter and an agent.
func closeThree(t *testing.T, r *rig.Rig, i int) *shut {
	t.Helper()
	hosts := byRole(t, r)
	s := &shut{rig: r, from: hosts["other"], missing: map[string]closing{}}
	s.web, _ = awaitReady(t, s.from, "web", 4)

	roles := []string{"leader", "voter", "agent"}
	closingOf := func(n int) closing { return closings[(i+3*n)%len(closings)] }
	// A host whose mesh port takes no connections is cordoned, and then its copies do move.
	for n := range roles {
		if c := closingOf(n); c.port == 7947 && c.chain == "input" {
			s.from.Must("mesh", "set", "self_cordon=off")
		}
	}

	for n, role := range roles {
		if c := closingOf(n); c.matters(role) {
			firewall(t, hosts[role], c)
			s.missing[hosts[role].Name] = c
			t.Logf("round %d, %s %s: %s closed", i, role, hosts[role].Name, c)
		}
	}
	s.begun = time.Now()
	return s
}

// awaitNotes waits until each closed port was named. A host whose gossip is closed comes
// and goes, so they need not be named at once.
func (s *shut) awaitNotes(t *testing.T) {
	t.Helper()
	rig.Await(t, func() error {
		var list []api.Host
		if err := s.from.Get("/v1/hosts", &list); err != nil {
			return err
		}
		for _, h := range list {
			if c, ok := s.missing[h.Name]; ok && strings.Contains(h.Note, c.says(h.Name)) {
				t.Logf("after %s: %s", time.Since(s.begun).Round(time.Second), h.Note)
				delete(s.missing, h.Name)
			}
		}
		if len(s.missing) > 0 {
			return fmt.Errorf("no note about %v: %+v", s.missing, list)
		}
		return threeVoters(s.from)
	})
}

// awaitOpen waits until all hosts are alive, and checks that the copies kept running.
func (s *shut) awaitOpen(t *testing.T) {
	t.Helper()
	s.rig.AwaitHosts(len(s.rig.Hosts))
	after, _ := awaitReady(t, s.from, "web", 4)
	for _, h := range s.rig.Hosts {
		if a, b := pids(s.web, h.Name), pids(after, h.Name); !maps.Equal(a, b) {
			t.Errorf("the copies of %s did not run on: %v, before %v", h.Name, b, a)
		}
	}
	t.Logf("all is well after %s", time.Since(s.begun).Round(time.Second))
}

// byRole names a host for each role, and a second voter as "other".
func byRole(t *testing.T, r *rig.Rig) map[string]*rig.Host {
	t.Helper()
	var out map[string]*rig.Host
	rig.Await(t, func() error {
		out = map[string]*rig.Host{}
		var list []api.Host
		if err := r.Hosts[0].Get("/v1/hosts", &list); err != nil {
			return err
		}
		for i, h := range list {
			role := h.Role
			if role == "voter" && out[role] != nil {
				role = "other"
			}
			out[role] = r.Hosts[i]
		}
		if len(out) != 4 {
			return fmt.Errorf("no host for each role: %+v", list)
		}
		return threeVoters(r.Hosts[0])
	})
	return out
}

// threeVoters checks that three hosts vote, and that the leader hears most of them.
func threeVoters(h *rig.Host) error {
	var peers []api.Peer
	if err := h.Get("/v1/peers", &peers); err != nil {
		return err
	}
	voters, healthy := 0, 0
	for _, p := range peers {
		if p.Voter {
			voters++
			if p.Healthy {
				healthy++
			}
		}
	}
	if voters < 3 || healthy < 2 {
		return fmt.Errorf("%d voters, %d of them are heard: %+v", voters, healthy, peers)
	}
	return nil
}
