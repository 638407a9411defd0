package leader

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// unhealthy reports whether the failure gate counts a host as unhealthy.
func unhealthy(o state.HostObs) bool { return !o.Alive || o.ReportAge >= mesh.MissedReport }

func TestJoiningHostsAreNotUnhealthy(t *testing.T) {
	o := newHostReports(paceOf(5))
	begun := time.Now()
	o.beginTerm(begun)
	one := state.Host{Name: "h1", ID: "1"}
	alive := func(name string) gossip.Member { return gossip.Member{Name: name, Status: gossip.StatusAlive} }
	o.store(peerapi.Report{Host: "h1", HostID: "1", Boot: "a", Seq: 1}, begun)
	o.observe([]state.Host{one}, []gossip.Member{alive("h1")}, begun)

	// Long after the election two hosts are enrolled at once.
	now := begun.Add(time.Hour)
	roster := []state.Host{one, {Name: "h2", ID: "2"}, {Name: "h3", ID: "3"}}
	obs := o.observe(roster, []gossip.Member{alive("h1"), alive("h2")}, now)
	if h := obs.Hosts["h2"]; unhealthy(h) || h.Reported {
		t.Errorf("in gossip, before its first report: %+v", h)
	}
	if h := obs.Hosts["h3"]; unhealthy(h) || h.Reported {
		t.Errorf("not in gossip yet: %+v", h)
	}
	if !obs.Settled {
		t.Error("a join unsettles the leader")
	}
	obs = o.observe(roster, []gossip.Member{alive("h1"), alive("h2")}, now.Add(arriveTime))
	for _, name := range []string{"h2", "h3"} {
		if h := obs.Hosts[name]; !unhealthy(h) {
			t.Errorf("%s never came: %+v", name, h)
		}
	}

	// A host that has failed in gossip is unhealthy, however new it is.
	roster = append(roster, state.Host{Name: "h4", ID: "4"})
	obs = o.observe(roster, []gossip.Member{{Name: "h4", Status: gossip.StatusFailed}}, now.Add(arriveTime))
	if h := obs.Hosts["h4"]; !unhealthy(h) {
		t.Errorf("dead: %+v", h)
	}
}

// A stalled leader receives no reports. That must not make the hosts look silent.
func TestStalledLeaderMarksNoHostSilent(t *testing.T) {
	o := newHostReports(paceOf(5))
	now := time.Now()
	o.beginTerm(now)
	roster := []state.Host{{Name: "h1", ID: "1"}, {Name: "h2", ID: "2"}, {Name: "h3", ID: "3"}}
	var members []gossip.Member
	for _, h := range roster {
		members = append(members, gossip.Member{Name: h.Name, Status: gossip.StatusAlive})
	}
	seq := uint64(0)
	hear := func(hosts ...state.Host) {
		for _, h := range hosts {
			seq++
			o.store(peerapi.Report{Host: h.Name, HostID: h.ID, Boot: "a", Seq: seq}, now)
		}
	}
	look := func(after time.Duration) (ill int, settled bool) {
		now = now.Add(after)
		o.resetIfLeaderStalled(now)
		obs := o.observe(roster, members, now)
		for _, h := range obs.Hosts {
			if unhealthy(h) {
				ill++
			}
		}
		return ill, obs.Settled
	}
	hear(roster...)
	if ill, settled := look(time.Second); ill != 0 || !settled {
		t.Fatalf("all have reported: %d look ill, settled %v", ill, settled)
	}
	for _, pause := range []time.Duration{stallLimit, time.Minute} {
		if ill, settled := look(pause); ill != 0 || settled {
			t.Errorf("it stood still for %s: %d look ill, settled %v", pause, ill, settled)
		}
		hear(roster...)
		if ill, settled := look(time.Second); ill != 0 || !settled {
			t.Errorf("and was told anew: %d look ill, settled %v", ill, settled)
		}
	}

	// A pause that is too short to be detected does not make a punctual host look unhealthy.
	look(mesh.ReportEvery - time.Second)
	if ill, settled := look(stallLimit - 1); ill != 0 || !settled {
		t.Errorf("a short pause: %d look ill, settled %v", ill, settled)
	}
	if ill, _ := look(time.Second); ill != 3 {
		t.Errorf("all are silent: %d look ill", ill)
	}
	hear(roster[:2]...)
	for range 3 {
		hear(roster[:2]...)
		look(mesh.ReportEvery)
	}
	if ill, _ := look(0); ill != 1 {
		t.Errorf("one is silent, this host runs: %d look ill", ill)
	}
}

func TestTimeThatAReadyCopySpendsStoppingDoesNotCountAsUnready(t *testing.T) {
	now := time.Now()
	var unready map[string]UnreadyCopy
	for i, step := range []struct {
		state topology.CopyState
		want  time.Duration
	}{
		{topology.CopyStopping, 0},
		{topology.CopyStopping, 0},
		{topology.CopyRunning, 0},
		{topology.CopyRunning, time.Minute},
		{topology.CopyStopping, 2 * time.Minute}, // it was not ready before this stop
		{topology.CopyRunning, 3 * time.Minute},
	} {
		now = now.Add(time.Minute)
		unready = UnreadySince(unready, peerapi.Report{Copies: []peerapi.CopyReport{{ID: "web/0", CopyFacts: state.CopyFacts{Generation: 1, State: step.state}}}}, now)
		if got := now.Sub(unready["web/0"].Since); got != step.want {
			t.Errorf("report %d: unready for %s, want %s", i, got, step.want)
		}
	}
}

func TestLeaderSeesHowManyFeatureLevelsAHostIsBehind(t *testing.T) {
	for level, want := range map[string]uint{"": state.Level, "3": state.Level - 3, fmt.Sprint(state.Level): 0, "1000": 0} {
		member := gossip.Member{Name: "h1", Status: gossip.StatusAlive, Tags: map[string]string{mesh.TagLevel: level}}
		obs := newHostReports(paceOf(5)).observe([]state.Host{{Name: "h1", ID: "1"}}, []gossip.Member{member}, time.Now())
		if got := obs.Hosts["h1"].LevelsBehind; got != want {
			t.Errorf("level %q: LevelsBehind is %v", level, got)
		}
	}
}

// paceOf returns the pace of a mesh whose leader has CPU time.
func paceOf(hosts int) mesh.AdaptiveTiming {
	return mesh.AdaptiveTiming{Hosts: func() int { return hosts }, Slowdown: func() int { return 1 }}
}

func TestLateReportThresholdsGrowWithTheHeartbeatInterval(t *testing.T) {
	const late = 3500 * time.Millisecond // from this age, moves wait for the failure gate
	for _, c := range []struct {
		age, every, down time.Duration // seconds
		late, silent     bool
	}{
		{3, 2, 0, false, false}, {4, 2, 0, true, false}, {5, 2, 0, true, true},
		{31, 30, 0, false, false}, {32, 30, 0, true, false}, {74, 30, 0, true, false}, {75, 30, 0, true, true},
		{40, 30, 27, true, false}, {40, 30, 28, true, true}, {29, 30, 600, false, false},
	} {
		if got := reportAge(c.age*time.Second, c.every*time.Second, c.down*time.Second); got >= late != c.late || got >= mesh.MissedReport != c.silent {
			t.Errorf("%d s after a report, with a heartbeat of %d s, dead for %d s: %s", c.age, c.every, c.down, got)
		}
	}
}

func TestOverloadedHostGetsALongerHeartbeatInterval(t *testing.T) {
	o := newHostReports(paceOf(5))
	for asked, want := range map[int64]time.Duration{0: mesh.ReportEvery, -5: mesh.ReportEvery, 8000: 8 * time.Second, 1 << 62: mesh.MaxHeartbeat} {
		if got := o.store(peerapi.Report{Host: strconv.FormatInt(asked, 10), EveryMS: asked}, time.Now()); got != want {
			t.Errorf("asked for %d ms, got %s", asked, got)
		}
	}
}

func TestDeltaReportRequiresItsBaseReport(t *testing.T) {
	o, now := newHostReports(paceOf(5)), time.Now()
	o.store(peerapi.Report{Host: "h1", HostID: "1", Boot: "b", Seq: 7, HostFacts: state.HostFacts{Disk: "full"}}, now)
	o.beginTerm(now) // a report from before stays a base
	good := peerapi.ReportChanges{Host: "h1", Boot: "b", Base: 7, Seq: 8}
	if r, ok := o.Complete(good, "1", 100); !ok || r.Seq != 8 || r.Disk != "full" {
		t.Errorf("completed to %+v, %t", r, ok)
	}
	for why, refused := range map[string]func() (peerapi.Report, bool){
		"another report": func() (peerapi.Report, bool) {
			return o.Complete(peerapi.ReportChanges{Host: "h1", Boot: "b", Base: 6}, "1", 0)
		},
		"another agent": func() (peerapi.Report, bool) {
			return o.Complete(peerapi.ReportChanges{Host: "h1", Boot: "c", Base: 7}, "1", 0)
		},
		"a namesake":       func() (peerapi.Report, bool) { return o.Complete(good, "2", 0) },
		"an unknown host":  func() (peerapi.Report, bool) { return o.Complete(peerapi.ReportChanges{Host: "h2"}, "", 0) },
		"too many changes": func() (peerapi.Report, bool) { return o.Complete(good, "1", wire.MaxReport+1) },
	} {
		if _, ok := refused(); ok {
			t.Errorf("changes of %s were taken", why)
		}
	}
}

// A new leader may have a host's report before gossip has told it of the host, or neither.
func TestHostThatGossipDoesNotKnowIsNotBelowTheFloor(t *testing.T) {
	o := newHostReports(paceOf(5))
	o.byHost["h1"] = receivedReport{Report: peerapi.Report{HostID: "1"}}
	for name, h := range o.observe([]state.Host{{Name: "h1", ID: "1"}, {Name: "h2", ID: "2"}}, nil, time.Now()).Hosts {
		if h.BelowFloor() {
			t.Errorf("%s counts as %d levels behind", name, h.LevelsBehind)
		}
	}
}
