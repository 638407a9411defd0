package reach

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// prober is the shell of PathMonitor, with one path and a clock.
type prober struct {
	PathMonitor
	now    time.Time
	path   Path
	probes int
}

func newProber() *prober { return &prober{now: time.Unix(1e9, 0), path: Path{Host: "h2"}} }

// pass lets time pass in which the probes have one outcome.
func (p *prober) pass(d time.Duration, answered bool) {
	for range d / probeEvery {
		p.now = p.now.Add(probeEvery)
		p.PrunePaths(p.now, func(Path, bool) bool { return false })
		for _, due := range p.Due(p.now) {
			p.RecordProbeResult(due, answered, p.now)
			p.probes++
		}
	}
}

func (p *prober) state() PathState {
	if list := p.Reports(p.now); len(list) > 0 {
		return list[0].State
	}
	return ""
}

func TestReachableHostIsProbedOnce(t *testing.T) {
	p := newProber()
	p.ScheduleProbe(p.path)
	if p.pass(time.Minute, true); p.probes != 1 || p.Len() != 0 {
		t.Errorf("%d probes, %d records", p.probes, p.Len())
	}
}

func TestRecoveredPathIsTrustedLaterAfterEachRepeatedOutage(t *testing.T) {
	p := newProber()
	for i, hold := range []time.Duration{10, 20, 40, 80, 80} {
		p.ScheduleProbe(p.path)
		if p.pass(probeEvery, false); p.state() != PathDoubted {
			t.Fatalf("outage %d: %q after one miss", i+1, p.state())
		}
		if p.pass(probeEvery, false); p.state() != PathSilent {
			t.Fatalf("outage %d: %q after two misses", i+1, p.state())
		}

		want := PathReturning
		if i+1 >= flappingOutages {
			want = PathFlapping
		} else if i == 0 {
			want = "" // a host that has rebooted serves at once
		}
		if p.pass(hold*time.Second, true); p.state() != want {
			t.Fatalf("outage %d: %q within the hold, want %q", i+1, p.state(), want)
		}
		if p.pass(probeEvery, true); p.state() != "" {
			t.Fatalf("outage %d: %q after the hold", i+1, p.state())
		}
	}

	if p.pass(relapseWithin, true); p.Len() != 0 {
		t.Error("the outages are never forgotten")
	}
}

func TestPortsAreNotProbedWhileTheirHostIsUnreachable(t *testing.T) {
	p := newProber()
	p.ScheduleProbe(p.path)
	p.pass(probeEvery, false)
	p.ScheduleProbe(Path{Host: "h2", Port: netip.MustParseAddrPort("10.0.0.2:80")})
	if p.pass(10*probeEvery, false); p.probes != 11 {
		t.Errorf("%d probes, want 11 of the whole path", p.probes)
	}
}

// An answer from before the leader's question is no evidence.
func TestReachabilityQueryNeedsAFreshProbe(t *testing.T) {
	p := newProber()
	p.ScheduleProbe(p.path)
	p.pass(probeEvery, true)
	if p.ScheduleProbeForLeader(p.path, p.now); p.state() != "" {
		t.Errorf("%q before the probe", p.state())
	}
	if p.pass(probeEvery, true); p.state() != PathOpen {
		t.Errorf("%q after the probe", p.state())
	}
}

func TestProbedDestinationsAreBounded(t *testing.T) {
	p := newProber()
	for i := range 1000 {
		p.ScheduleProbe(Path{Host: fmt.Sprint("h", i)})
	}
	if due := p.Due(p.now); len(due) != MaxPaths {
		t.Errorf("%d probes are due", len(due))
	}
}

func witnesses(n int) (list []ProbingHost) {
	for i := range n {
		list = append(list, ProbingHost{Name: fmt.Sprintf("h%04d", i)})
	}
	return list
}

// inquire has the hosts that follow h0000 report the states of their paths to it.
func inquire(hosts int, presence HostReportingState, states ...PathState) Assessment {
	all, reports := witnesses(hosts), map[string][]PathReport{}
	for i, state := range states {
		reports[all[i+1].Name] = []PathReport{{Path: Path{Host: all[0].Name}, State: state}}
	}
	return AssessReachability(all, reports, func(string) HostReportingState { return presence })
}

func TestReachabilityIsJudgedFromOtherHosts(t *testing.T) {
	for name, c := range map[string]struct {
		hosts  int
		states []PathState
		want   Verdict
	}{
		"nobody doubts":            {3, nil, Reachable},
		"a witness is yet to say":  {3, []PathState{PathSilent}, Undecided},
		"a cut between two":        {3, []PathState{PathSilent, PathOpen}, Reachable},
		"all witnesses miss it":    {3, []PathState{PathSilent, PathSilent}, Unreachable},
		"all have only one miss":   {3, []PathState{PathDoubted, PathDoubted}, Undecided},
		"it answers again":         {3, []PathState{PathSilent, PathReturning}, Reachable},
		"small packets arrive":     {3, []PathState{PathSmallOnly, PathSmallOnly}, Reachable},
		"it flaps":                 {3, []PathState{PathFlapping, PathReturning}, Unreachable},
		"one witness is too few":   {2, []PathState{PathSilent}, Undecided},
		"three of many":            {1000, []PathState{PathSilent, PathSilent, PathSilent}, Unreachable},
		"a fourth host reaches it": {1000, []PathState{PathSilent, PathSilent, PathSilent, PathOpen}, Reachable},
	} {
		if got := inquire(c.hosts, Present, c.states...).HostReachability("h0000"); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestLargeMeshAsksThreeHostsToProbe(t *testing.T) {
	if q := inquire(1000, Present); len(q.Probes) != 0 {
		t.Errorf("without a doubt, %d hosts are asked", len(q.Probes))
	}

	silent := make([]PathState, 999)
	for i := range silent {
		silent[i] = PathSilent
	}
	q := inquire(1000, Present, silent...)
	if len(q.Probes) != mostWitnesses+1 || len(q.Probes["h0000"]) != mostWitnesses {
		t.Errorf("the probes are %v", q.Probes)
	}
}

func TestProbeFailuresDuringHostDowntimeAreIgnored(t *testing.T) {
	if got := inquire(3, Unsteady, PathSilent, PathSilent).HostReachability("h0000"); got != Undecided {
		t.Errorf("the verdict is %q", got)
	}
}

// Only traffic through the link has met the fault.
func TestPartitionIsNotReportedAsAClosedTunnelPort(t *testing.T) {
	host, link := Path{Host: "h2"}, Path{Host: "h2", Link: true}
	for hostAnswers, want := range map[bool][]PathReport{
		false: {{Path: host, State: PathSilent}, {Path: link, State: PathSilent}},
		true:  {{Path: link, State: PathSilent}},
	} {
		var paths PathMonitor
		now := time.Now()
		paths.ScheduleProbe(link)
		for range silentMisses {
			for _, p := range paths.Due(now) {
				paths.RecordProbeResult(p, p == host && hostAnswers, now)
			}
			now = now.Add(probeEvery)
		}
		if got := paths.Reports(now); !slices.Equal(got, want) {
			t.Errorf("the reports are %v, want %v", got, want)
		}
	}
}
