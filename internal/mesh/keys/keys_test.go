package keys

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

type reports map[string]*peerapi.KeysReport

func (r reports) Of(host string, _ time.Time) mesh.LastReport {
	keys, ok := r[host]
	if !ok {
		return mesh.LastReport{}
	}
	return mesh.NewLastReport(peerapi.Report{HostID: host, Keys: keys}, 0, 0)
}

// installing returns a mesh of the hosts a, b and c in the first phase of a rotation.
func installing(t *testing.T) *state.State {
	st := state.New()
	for i, c := range []state.Command{
		{Found: &state.InitializeMesh{MeshID: "m", Name: "main", GossipKey: []byte("first")}},
		{EnrolHost: &state.EnrolHost{Name: "a", ID: "a"}},
		{EnrolHost: &state.EnrolHost{Name: "b", ID: "b"}},
		{EnrolHost: &state.EnrolHost{Name: "c", ID: "c"}},
		{RotateGossip: &state.RotateGossipKey{Key: make([]byte, state.GossipKeyBytes)}},
	} {
		var res state.Result
		if st, res = st.Apply(uint64(i+1), c); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	return st
}

func TestKeyRotationStatusSaysWhichHostsItWaitsFor(t *testing.T) {
	has, lacks := &peerapi.KeysReport{GossipStep: 1}, &peerapi.KeysReport{}
	c := func(status gossip.Status) []gossip.Member {
		return []gossip.Member{{Name: "c", Status: status}}
	}
	for _, x := range []struct {
		name    string
		members []gossip.Member
		reports reports
		waiting string
	}{
		{"all have it", nil, reports{"a": has, "b": has, "c": has}, ""},
		{"one is away", c(gossip.StatusFailed), reports{"a": has, "b": has}, ""},
		{"one reports and lacks it", c(gossip.StatusFailed), reports{"a": has, "b": has, "c": lacks}, "no confirmation from c"},
		{"one gossips and has not reported", c(gossip.StatusAlive), reports{"a": has, "b": has}, "no confirmation from c"},
		{"most are away", nil, reports{"a": has}, "only 1 of 3 hosts"},
	} {
		st := Status(installing(t), x.members, x.reports, time.Now())
		if !strings.HasPrefix(st.Waiting, x.waiting) || (st.Waiting == "") != (x.waiting == "") {
			t.Errorf("%s: waits for %q, want %q", x.name, st.Waiting, x.waiting)
		}
	}
}

func TestGossipKeysAreHandedOutOnlyIfHostRemovalsAreKnown(t *testing.T) {
	st, own := installing(t), trust.GossipKeys{Step: 4}
	for _, c := range []struct {
		name            string
		enrolled, leads bool
		held            state.HostAssignments
		step            uint64 // 0: no keys
	}{
		{"the assignments are as new as the own keys", false, false, state.HostAssignments{GossipStep: 4}, 4},
		{"the assignments are older", false, false, state.HostAssignments{GossipStep: 3}, 0},
		{"only the state knows the host", true, false, state.HostAssignments{GossipStep: 3}, 1},
		{"removals were forgotten", false, false, state.HostAssignments{GossipStep: 4, Revoked: make([]string, state.MaxRevoked)}, 0},
		{"the log of the leader is from a backup", true, true, state.HostAssignments{GossipStep: 4}, 1},
	} {
		if got := gossipKeysFor(c.enrolled, c.leads, st, own, c.held); (got == nil) != (c.step == 0) || got != nil && got.Step != c.step {
			t.Errorf("%s: got %v, want step %d", c.name, got, c.step)
		}
	}
}

func TestOverloadedHostAsksFewerHostsForKeys(t *testing.T) {
	for slowdown, want := range map[int]int{1: 12, 4: 3, 16: 1} {
		q := &addrQueue{addrs: strings.Split("abcdefghijklmnop", ""), seen: map[string]bool{}, slowdown: func() int { return slowdown }}
		asked := 0
		for _, ok := q.next(); ok; _, ok = q.next() {
			asked++
		}
		if asked != want {
			t.Errorf("slowdown %d: asked %d hosts, want %d", slowdown, asked, want)
		}
	}
}
