package overview

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

var now = time.Date(2026, 12, 1, 12, 0, 30, 0, time.UTC)

// wellMesh has apps of two copies each, on neighbouring hosts. The first three hosts vote.
func wellMesh(hosts, apps int) Input {
	in := Input{History: NewHistory()}
	for i := range hosts {
		in.Hosts = append(in.Hosts, api.Host{Name: fmt.Sprint("h", i+1), Status: hostAlive})
		if i < 3 {
			in.Mesh.Voters = append(in.Mesh.Voters, in.Hosts[i].Name)
		}
	}
	for i := range apps {
		st := topology.AppStatus{App: fmt.Sprint("a", i), Kind: "replicated", Version: "v1", State: topology.AppSteady, Want: 2, Ready: 2}
		for n := range 2 {
			st.Copies = append(st.Copies, topology.CopyStatus{
				ID: fmt.Sprint(st.App, "/", n), Host: in.Hosts[(i+n)%hosts].Name, State: topology.CopyRunning, Ready: true, Pid: 1,
			})
		}
		in.Apps = append(in.Apps, st)
	}
	return in
}

func fail(st *topology.AppStatus, n int, state topology.CopyState, why string) {
	st.State, st.Ready = topology.AppDegraded, st.Ready-1
	st.Copies[n].State, st.Copies[n].Ready, st.Copies[n].Why = state, false, why
}

// flat lists each trouble before its effects.
func flat(o Overview) (all []troubles.Trouble) {
	for _, t := range o.Troubles {
		all = append(append(all, t), t.Effects...)
	}
	return all
}

// words is the summary as a person reads it, a line for each trouble.
func words(o Overview) string {
	lines := []string{o.Headline}
	for _, t := range flat(o) {
		parts := slices.Concat([]string{map[bool]string{true: "-"}[t.Cause != ""], string(t.Level) + ":", t.Text, t.Why}, t.Output, []string{t.Advice, t.Command})
		if t.Action != nil {
			parts = append(parts, "["+t.Action.Question+"]")
		}
		lines = append(lines, strings.Join(strings.Fields(strings.Join(parts, " ")), " "))
	}
	return strings.Join(lines, "\n")
}

func TestOverviewListsHealthProblems(t *testing.T) {
	const reason = "a0/2 on h1: no database (exit 1)"
	for name, tc := range map[string]struct {
		change func(in *Input)
		want   string
	}{
		"well":   {func(*Input) {}, "All 3 apps are well. Any one host may be lost."},
		"no app": {func(in *Input) { in.Apps = nil }, "No app is declared."},
		"updates": {
			func(in *Input) { in.Apps[0].State, in.Apps[1].State = topology.AppRolling, topology.AppStopped },
			"1 of 3 apps is well; 1 is being changed; 1 is stopped.",
		},
		"one voter": {func(in *Input) { in.Mesh.Voters = in.Mesh.Voters[:1] },
			"All 3 apps are well. Losing h1 would leave the mesh without a leader."},
		"a host reboots": {func(in *Input) {
			in.Mesh.Voters, in.Hosts[1].Status = in.Mesh.Voters[:1], hostFailed
			in.Hosts[1].Maintenance = &topology.MaintenanceStatus{ID: 1, Step: topology.StepReboot, Host: "h2", Phase: topology.HostOrdered, Why: "it has not returned"}
		}, `All 3 apps are well.
notice: The reboot of host h2 is under way. It has not returned. Follow it: ganglion reboot`},
		"a reboot has failed": {func(in *Input) {
			in.Hosts[1].Maintenance = &topology.MaintenanceStatus{
				ID: 1, Step: topology.StepReboot, Host: "h2", Pending: []string{"h2", "h1"}, Outcome: topology.MaintenanceFailed, Why: "after 15m, it has not gone down",
			}
		}, `All 3 apps are well. Any one host may be lost.
warning: The reboot stopped at host h2. After 15m, it has not gone down. Host h1 was not touched. Repair the host, and begin again. To dismiss this: ganglion reboot --cancel`},
		"crash loop": {func(in *Input) { fail(&in.Apps[0], 1, topology.CopyBackoff, "exit 1") }, `1 of 3 apps is not well.
warning: App a0 is below its count: 1 of 2 copies is ready. a0/1 on h2: exit 1. Read its output: ganglion logs a0/1`},
		"first start without a place": {func(in *Input) {
			in.Apps[0].State, in.Apps[0].Ready = topology.AppPending, 0
			in.Apps[0].Copies = []topology.CopyStatus{{ID: "a0/0", State: topology.CopyPending, NoPlace: "no host has 9GiB"}}
		}, `1 of 3 apps is not well.
critical: App a0 is down: no copy is ready. a0/0: no host has 9GiB. Join a host that fits, or ask for less. The copies: ganglion status a0`},
		"held": {func(in *Input) {
			in.Apps[0].State, in.Apps[0].Rollout = topology.AppHeld, topology.Rollout{From: "v0", Outcome: topology.OutcomeHeld, Reason: reason}
			in.Apps[0].FailedCopy = "a0/2"
			in.Outputs = map[troubles.Failure][]string{{App: "a0", Version: "v1", Copy: "a0/2", Reason: reason}: {"its last line"}}
		}, `1 of 3 apps is not well.
warning: Version v1 of a0 failed and is held; 2 of 2 copies are ready. a0/2 on h1: no database (exit 1). its last line Fix it and apply it again, or go back: ganglion rollback a0 [Roll a0 back to version v0?]`},
		"held first version": {func(in *Input) {
			in.Apps[0].State, in.Apps[0].Ready, in.Apps[0].Rollout = topology.AppHeld, 0, topology.Rollout{Outcome: topology.OutcomeHeld, Reason: reason}
		}, `1 of 3 apps is not well.
critical: App a0 is down: no copy is ready. Version v1 of a0 failed and is held; 0 of 2 copies are ready. a0/2 on h1: no database (exit 1). Fix it and apply it again. Its output: ganglion logs a0 --version v1`},
		"rolled back": {func(in *Input) {
			in.Apps[0].Rollout = topology.Rollout{Failed: "v2", Outcome: topology.OutcomeRolledBack, Reason: reason}
		}, `All 3 apps are well. Any one host may be lost.
notice: Version v2 of a0 failed and was rolled back to v1. a0/2 on h1: no database (exit 1). Fix it and apply it again. Its output: ganglion logs a0 --version v2 [Dismiss all notices about past events of a0?]`},
		"failed job": {func(in *Input) {
			in.Apps[0] = topology.AppStatus{
				App: "a0", Kind: "schedule", State: topology.AppDegraded, Why: "the last run: failed",
				Copies: []topology.CopyStatus{{ID: "a0/0", Host: "h1", State: topology.CopyFailed}},
			}
		}, `1 of 3 apps is not well.
warning: Job a0 failed or cannot run. The last run: failed. Read its output: ganglion logs a0/0`},
		"hung job": {func(in *Input) {
			in.Apps[0] = topology.AppStatus{App: "a0", Kind: "schedule", State: topology.AppDegraded, Skipped: 2, Why: "it runs for 2h; 2 due runs skipped"}
		}, `1 of 3 apps is not well.
warning: Job a0 hangs, or runs longer than its schedule allows. It runs for 2h; 2 due runs skipped. End this run and begin another: ganglion restart a0 --detach`},
		"no host has the package": {func(in *Input) { fail(&in.Apps[0], 1, topology.CopyFetching, "no such package") }, `1 of 3 apps is not well.
warning: App a0 is below its count: 1 of 2 copies is ready. a0/1 on h2: no such package. If no host has the package, apply the app again or push the package. The packages: ganglion artifact list`},
		"the host is the cause": {func(in *Input) {
			fail(&in.Apps[0], 1, topology.CopyBackoff, "exit 1")
			in.Apps[0].Copies[1].HostNote = "disk full: free some room"
		}, `1 of 3 apps is not well.
warning: App a0 is below its count: 1 of 2 copies is ready. a0/1 on h2: exit 1. Host h2: disk full: free some room. Read its output: ganglion logs a0/1`},
		"needs a stopped app": {func(in *Input) {
			in.Apps[0].Needs, in.Apps[1] = []string{"a1"}, topology.AppStatus{App: "a1", State: topology.AppStopped}
		}, `2 of 3 apps are well; 1 is stopped. Any one host may be lost.
notice: App a0 may not work. It needs a1, which is stopped. Start it: ganglion start a1 [Start all stopped copies of a1?]`},
		"power cut": {func(in *Input) {
			in.History.boots["h1"], in.History.boots["h2"] = troubles.HostBootRecord{At: now.Add(-time.Minute)}, troubles.HostBootRecord{At: now, Clean: true}
			in.History.boots["h3"] = troubles.HostBootRecord{At: now.Add(-5 * time.Minute)}
		}, `All 3 apps are well. Any one host may be lost.
notice: Host h1 booted in the last 5 minutes. No orderly shutdown came before the boot, so writes that were not flushed may be lost. See the events: ganglion why h1`},
		"lost voter": {func(in *Input) {
			in.Hosts[0].Status = hostFailed
			fail(&in.Apps[0], 0, topology.CopyLost, "host h1 does not answer")
		}, `1 of 3 apps is not well.
warning: Host h1 is lost. a0/0 waits for it. Bring it back. If it is gone for good: ganglion remove h1 --force
- warning: Voter h1 is missing. 2 of 3 voters are left. If one more is lost, the mesh cannot elect a leader. Bring the host back, or join another. The voters: ganglion peers
- warning: App a0 is below its count: 1 of 2 copies is ready. a0/0 on h1: host h1 does not answer. Bring host h1 back. If it is gone for good: ganglion remove h1 --force`},
		"gate": {func(in *Input) {
			in.Mesh.Held, in.Mesh.GateShut = "too many hosts look unhealthy to believe it", true
			for i := 4; i < 10; i++ {
				in.Hosts[i].Status = hostFailed
			}
		}, `The failure gate is shut: lost hosts keep their copies.
critical: Hosts h5, h6, h7 and 3 more are lost. No copy waits for them. Check their network and power. They are listed by: ganglion hosts
- critical: The failure gate is shut: lost hosts keep their copies. Too many hosts look unhealthy to believe it. Check the network, or remove the hosts that are gone for good. They are listed by: ganglion hosts`},
		"new leader": {func(in *Input) { in.Mesh.Held = "waiting until the hosts have reported to the new leader" }, `All 3 apps are well.
notice: No copy is moved for now. Waiting until the hosts have reported to the new leader.`},
		"freeze": {func(in *Input) { in.Mesh.Frozen = &api.Frozen{Hard: true, Apps: []string{"a0", "a1"}} }, `All 3 apps are well.
warning: Apps a0 and a1 are frozen. No copy is moved, no reflex acts, and copies that exit are not restarted. End the freeze: ganglion thaw [End the freeze?]`},
		"disks and a certificate": {func(in *Input) {
			in.Hosts[0].Notes, in.Hosts[1].Vitals.Disk = []api.Note{{Kind: troubles.HostDisk, Text: "disk full: free some room"}}, 0.97
			in.Hosts[2].Notes = []api.Note{{Kind: troubles.HostCertificate, Text: "the certificate of mesh main ends on 2027-01-01: create a new mesh"}}
			in.Hosts[3].Notes = in.Hosts[2].Notes
		}, `All 3 apps are well. Any one host may be lost.
warning: Host h1 cannot write to its disk. disk full: free some room
warning: Hosts h3 and h4 have a problem with a certificate or a key. the certificate of mesh main ends on 2027-01-01: create a new mesh
warning: Host h2 has almost no disk space left. The disk below data_dir is more than 95 % full. A host with a full disk gets no new copies. Free some space. To remove the packages of earlier versions: ganglion artifact prune`},
		"no leader": {func(in *Input) { in.Fault, in.Hosts[1].Status = &troubles.Fault{NoLeader: true}, hostFailed }, `The state of the apps is not known.
critical: No leader answers. Voter h2 is missing. Copies run on and are restarted, but nothing is moved or changed, and singletons stop. A leader needs a majority of the voters. Bring the voters back. This host's own copies: ganglion status --local
- warning: Host h2 is lost.`},
		"a name that a shell would run": {func(in *Input) { in.Hosts[9] = api.Host{Name: "x';$(reboot)", Status: hostFailed} }, `All 3 apps are well.
warning: Host x';$(reboot) is lost. No copy waits for it. Bring it back. If it is gone for good: ganglion remove 'x'\'';$(reboot)' --force`},
	} {
		t.Run(name, func(t *testing.T) {
			in := wellMesh(10, 3)
			tc.change(&in)
			risks, _ := PossiblyEssentialHosts(in)
			in.Risks = &risks
			if got := words(Build(in, now)); got != tc.want {
				t.Errorf("got\n%s\nwant\n%s", got, tc.want)
			}
		})
	}
}

// Whatever the API answers, the headline calls all apps well only if they are, and every app
// that is not well has a trouble.
func TestEveryUnhealthyAppIsListed(t *testing.T) {
	appStates := []topology.AppState{topology.AppSteady, topology.AppPending, topology.AppRolling, topology.AppDegraded, topology.AppHeld, topology.AppStopped}
	copyStates := []topology.CopyState{
		topology.CopyPending, topology.CopyRunning, topology.CopyBackoff, topology.CopyFailed, topology.CopyLost, topology.CopyStopped,
	}
	rapid.Check(t, func(t *rapid.T) {
		in := wellMesh(rapid.IntRange(1, 6).Draw(t, "hosts"), rapid.IntRange(1, 3).Draw(t, "apps"))
		for i := range in.Apps {
			st := &in.Apps[i]
			for n := range rapid.IntRange(0, 2).Draw(t, "failed") {
				fail(st, n, rapid.SampledFrom(copyStates).Draw(t, "copy"), rapid.String().Draw(t, "why"))
			}
			st.State = rapid.SampledFrom(appStates).Draw(t, "state")
			st.Rollout = topology.Rollout{Failed: rapid.SampledFrom([]string{"", "v2"}).Draw(t, "version"), Reason: rapid.String().Draw(t, "reason")}
		}
		o := Build(in, now)
		if _, err := json.Marshal(o); err != nil {
			t.Fatal(err)
		}
		for _, a := range o.Apps {
			if a.State != "steady" && !strings.Contains(o.Headline, " of ") && strings.HasSuffix(o.Headline, " well.") && !strings.HasSuffix(o.Headline, "not well.") {
				t.Fatalf("%s is %s: %s", a.Name, a.State, o.Headline)
			}
			told := slices.ContainsFunc(flat(o), func(tr troubles.Trouble) bool { return tr.App == a.Name && tr.Level == a.Level && tr.Command != "" })
			if !told && (a.Level != troubles.Well || a.State == "degraded" || a.State == "held") {
				t.Fatalf("%s is %s:\n%s", a.Name, a.State, words(o))
			}
		}
	})
}

func TestReasonsShownInTheAppList(t *testing.T) {
	in := wellMesh(3, 3)
	in.Apps[0].Needs, in.Apps[2].Why = []string{"a1"}, "next due at noon"
	fail(&in.Apps[0], 0, topology.CopyRunning, "its check fails")
	fail(&in.Apps[1], 0, topology.CopyBackoff, "exit 1")
	fail(&in.Apps[1], 1, topology.CopyBackoff, "exit 2")
	for i, want := range []string{"needs a1, which is down; a0/0 on h1: its check fails", "a1/0 on h2: exit 1", "next due at noon"} {
		if got := troubles.Diagnose(in.healthInput(), time.Time{}).Reason(in.Apps[i]); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestCopiesShowResourceUsageAndAddresses(t *testing.T) {
	reading := func(first, second float64) []api.HostUsage {
		return []api.HostUsage{
			{Host: "h1", Copies: []api.CopyUsage{{ID: "a0/0", CPUSeconds: first, Memory: 10}}},
			{Host: "h2", Copies: []api.CopyUsage{{ID: "a0/1", CPUSeconds: second, Memory: 5}}},
		}
	}
	in := wellMesh(2, 1)
	in.Usage = ResourceUsageByCopy(reading(1, 9), reading(2, 1), 4*time.Second) // a0/1 has restarted
	in.Apps[0].Copies[0].Addr, in.Apps[0].Copies[0].Ports = "javascript:alert(1)//", map[string]int{"http": 80}
	in.Apps[0].Copies[1].Addr, in.Apps[0].Copies[1].Ports = "fd00::2", map[string]int{"admin": 1, "https": 8443}
	a := Build(in, now).Apps[0]
	if *a.CPU != 0.25 || a.Memory != 15 || a.Copies[1].CPU != nil || a.Address.URL != "https://[fd00::2]:8443/" {
		t.Errorf("got %+v", a)
	}
}

// A browser reaches a copy with its own network only through a published port.
func TestCopyWithItsOwnNetworkLinksOnlyToPublishedPorts(t *testing.T) {
	for publish, want := range map[intent.HostPort]Address{
		"":               {Text: "10.198.1.2:80"},
		"8080":           {Text: "192.0.2.1:8080", URL: "http://192.0.2.1:8080/"},
		"127.0.0.1:8080": {Text: "127.0.0.1:8080"},
	} {
		in := wellMesh(2, 1)
		st := &in.Apps[0]
		st.Service = &topology.ServiceStatus{Ports: map[string]int{"http": 80}}
		if publish != "" {
			st.Service.Published = map[string]netip.AddrPort{"http": intent.Port{Publish: publish}.Published()}
		}
		st.Copies[0].Ports = st.Service.Ports
		planner.SetOwnAddr(&st.Copies[0], netip.MustParseAddr("10.198.1.2"))
		planner.SetHostAddr(&st.Copies[0], "192.0.2.1")
		if a := Build(in, now).Apps[0]; a.Address != want || a.Copies[0].OwnAddr != "10.198.1.2" {
			t.Errorf("publish = %q: %+v, want %+v", publish, a, want)
		}
	}
}

func TestEffectOfLosingHostsIsDescribed(t *testing.T) {
	in := wellMesh(3, 3) // a0 on h1 and h2, a1 on h2 and h3, a2 on h3 and h1
	key := func(app string, n int) topology.CopyKey { return topology.CopyKey{App: app, N: n} }
	w := DescribeHostLoss(in.Apps, []string{"h1", "h2"}, topology.Preview{Rest: topology.Rest{
		Moves: []topology.Move{{Copy: key("a1", 0), From: "h2", To: "h3"}},
		Down:  []topology.Down{{Copy: key("a0", 0), Reason: "it has data"}},
	}}, now)
	want := []PredictedCopyOutcome{{"a0/0", "h1", "", "it has data"}, {"a0/1", "h2", "", ""}, {"a1/0", "h2", "h3", ""}, {"a2/1", "h1", "", ""}}
	if w.Text != "Without h1 and h2, 1 copy would move and 3 would be down. App a0 would stop." || w.Level != troubles.Critical || !slices.Equal(w.Fates, want) {
		t.Errorf("got %+v", w)
	}
}

func TestRiskAnalysisIsRecomputedAfterAMove(t *testing.T) {
	in := wellMesh(4, 2)
	in.Apps[1].Copies[1].Host = "h2"
	risks, hosts := PossiblyEssentialHosts(in)
	if !slices.Equal(hosts, []string{"h2"}) {
		t.Fatalf("hosts to plan for: %v", hosts)
	}
	risks.Stops["h2"], in.Risks = []string{"a1"}, &risks
	if got := Build(in, now).Headline; got != "Both apps are well. Losing h2 would stop a1." {
		t.Error(got)
	}
	in.Apps[1].Copies[1].Host = "h4"
	if got := Build(in, now).Headline; got != "Both apps are well." {
		t.Errorf("after a move: %s", got)
	}
}

func BenchmarkBuild(b *testing.B) {
	for _, hosts := range []int{50, 500, 5000} {
		b.Run(fmt.Sprint(hosts, " hosts"), func(b *testing.B) {
			in := wellMesh(hosts, 4*hosts)
			for i := range hosts / 5 { // a fifth of the hosts is lost
				in.Hosts[i].Status = hostFailed
				fail(&in.Apps[i], 0, topology.CopyLost, "lost")
			}
			const rounds = 10
			begun := time.Now()
			for range rounds {
				Build(in, now)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(time.Since(begun).Microseconds())/rounds/float64(hosts), "µs/host")
		})
	}
}
