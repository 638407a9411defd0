package leader

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// TestMassFailureStateSurvivesALeaderChange: a new leader knows that too many hosts looked dead, and for
// how long the mesh has been calm.
func TestMassFailureStateSurvivesALeaderChange(t *testing.T) {
	st := state.New()
	var members []gossip.Member
	for i := range 5 {
		name := fmt.Sprintf("h%d", i+1)
		st, _ = st.Apply(uint64(i+1), state.Command{EnrolHost: &state.EnrolHost{Name: name, ID: name}})
		members = append(members, gossip.Member{Name: name, Status: gossip.StatusAlive})
	}
	turn := func(status gossip.Status, hosts ...int) {
		for _, i := range hosts {
			members[i-1].Status = status
		}
	}
	l := &Leader{reports: newHostReports(paceOf(5))}
	now := time.Now()
	pass := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			now = now.Add(leaderTick)
			l.trackHostHealthAsFollower(st, members, now)
		}
	}
	pass(time.Minute)
	if l.gate.Shut || l.gate.HostsHealthyFor(now) < time.Minute-leaderTick {
		t.Errorf("all well: %+v", l.gate)
	}
	turn(gossip.StatusFailed, 3, 4)
	pass(30 * time.Second)
	if !l.gate.Shut || l.gate.HostsHealthyFor(now) != 0 {
		t.Errorf("two of five are gone: %+v", l.gate)
	}
	turn(gossip.StatusAlive, 3)
	pass(time.Minute)
	if !l.gate.Shut || l.gate.HostsHealthyFor(now) < time.Minute-leaderTick {
		t.Errorf("a minute after one came back: %+v", l.gate)
	}
	// Taking office keeps the state of the failure gate, and the time since when a host is down.
	l.reports.beginTerm(now)
	obs := l.reports.observe(st.Hosts(), members, now)
	obs.GateShut, obs.CalmFor = l.gate.Shut, l.gate.HostsHealthyFor(now)
	if d := planner.Decide(st, obs); !d.GateShut || obs.Hosts["h4"].DownFor < time.Minute || obs.Hosts["h4"].ReportAge != 0 {
		t.Errorf("in office: shut %v, %+v", d.GateShut, obs.Hosts["h4"])
	}
	pass(time.Minute + leaderTick)
	if l.gate.Shut {
		t.Errorf("two minutes later: %+v", l.gate)
	}
}
