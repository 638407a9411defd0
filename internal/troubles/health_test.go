package troubles_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	. "github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
)

var now = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

// outline has a line for each cause, with its effects.
func outline(in Input) string {
	var lines []string
	for _, t := range Diagnose(in, now).Troubles {
		line := fmt.Sprint(t.Level, " ", t.Kind)
		for _, e := range t.Effects {
			line += fmt.Sprint(", ", e.Level, " ", e.Kind)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

func keys(in Input, level Level) string {
	var list []string
	for _, a := range Diagnose(in, now).Alarms(level).List {
		list = append(list, a.Key)
	}
	return strings.Join(list, " ")
}

func expect(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestEachKindOfHealthProblemHasAWellFormedTextAndARemedy(t *testing.T) {
	expect(t, outline(troublestest.Well()), "")
	seen := map[Kind]bool{}
	troublestest.Each(t, now, func(t *testing.T, _ Input, got Trouble) {
		if seen[got.Kind] || got.Key == "" || !strings.HasSuffix(got.Text, ".") ||
			strings.ContainsAny(got.Text+got.Command, "{}'") && got.Kind != NoIngress || strings.Contains(got.Text, "  ") {
			t.Errorf("%+v", got)
		}
		seen[got.Kind] = true
	})
	for _, row := range Table {
		if row.Level.AtLeast(Warning) && row.Advice == "" && !row.Note && row.Kind != PortUnbound { // a note has its own
			t.Errorf("%s has no remedy", row.Kind)
		}
		if row.Delay != 0 && row.Level != Critical || slices.ContainsFunc(row.Causes, func(k Kind) bool { return !seen[k] }) {
			t.Errorf("%+v", row)
		}
	}
}

// withoutH1 is a mesh whose host h1 is off. It ran a copy of web, and the only one of db, which api needs.
func withoutH1() Input {
	in := troublestest.Well()
	in.Hosts[0].Status, in.Hosts[0].Reporting = "failed", false
	troublestest.Fail(&in.Apps[0], 0, topology.CopyLost)
	data := in.Apps[0].Data[0]
	data.Mirror.Late, data.Backup.Late = true, true
	for name, c := range map[string]topology.CopyStatus{"db": {Host: "h1", State: topology.CopyLost}, "api": {Host: "h2", State: topology.CopyBackoff}} {
		c.ID = name + "/0"
		in.Apps = append(in.Apps, topology.AppStatus{App: name, State: topology.AppDegraded, Want: 1, Copies: []topology.CopyStatus{c}, Needs: []string{"db"}})
	}
	slices.SortFunc(in.Apps, func(a, b topology.AppStatus) int { return strings.Compare(a.App, b.App) })
	return in
}

func TestLostHostIsReportedOnce(t *testing.T) {
	in := withoutH1()
	expect(t, outline(in),
		"critical host-lost, critical app-down, critical app-down, warning voter-missing, warning app-short, warning mirror-late, warning backup-late")
	expect(t, keys(in, Critical), "app/api app/db") // as stored by earlier releases
	expect(t, keys(in, Warning), "warning/host-lost/h1 app/api app/db")
}

func TestHostDownForAPlannedRebootRaisesOnlyNotices(t *testing.T) {
	in := withoutH1()
	in.Apps = in.Apps[2:]
	in.Hosts[0].Maintenance = &topology.MaintenanceStatus{ID: 1, Step: topology.StepReboot, Host: "h1", Phase: topology.HostOrdered}
	expect(t, outline(in), "notice maintenance, notice voter-missing, notice app-short, notice mirror-late, notice backup-late")
	expect(t, keys(in, Warning), "")
}

func TestMutuallyDependentAppsStillReportAProblem(t *testing.T) {
	in := withoutH1()
	in.Hosts[0].Status, in.Apps = "alive", in.Apps[:2]
	in.Apps[1].Needs, in.Apps[1].Copies[0].State = []string{"api"}, topology.CopyBackoff
	expect(t, outline(in), "critical app-down, critical app-down")
}

func TestFailingRequestsAreAWarningAndCriticalAfterAMinute(t *testing.T) {
	in := troublestest.Well()
	web := &in.Apps[0]
	web.Failing = &topology.Failing{Version: "v1", Seconds: 59}
	expect(t, outline(in)+keys(in, Warning), "warning requests-fail")
	web.Failing.Seconds++
	expect(t, outline(in)+" "+keys(in, Critical), "critical requests-fail requests-fail/web")
	web.Failing.Version, web.Ready = "v2", 3
	web.Copies = append(web.Copies, topology.CopyStatus{Version: "v2", Ready: true})
	expect(t, outline(in), "warning requests-fail")
}

func TestHostWarningsOfUnknownKindAreReportedAsHostFault(t *testing.T) {
	in := troublestest.Well()
	in.Hosts[0].Note = "of an earlier one"
	in.Hosts[1].Notes = []api.Note{{Kind: "of-a-later-one", Text: "a"}, {Kind: AppDown, Text: "b"}}
	expect(t, outline(in), "warning host-fault\nwarning host-fault\nwarning host-fault")
}

func TestFailureToBindAPortIsCriticalOnlyIfAllHostsHaveIt(t *testing.T) {
	in := troublestest.Well()
	for i, want := range []string{"warning host-port", "warning host-port", "critical port-unbound"} {
		in.Hosts[i].Notes = []api.Note{{Kind: HostPort, App: "web", Text: "it is taken"}}
		expect(t, outline(in), want)
	}
}

func TestAppBlockedByAJobSuggestsRunningWhyOnThatJob(t *testing.T) {
	st := topology.AppStatus{
		App: "web", State: topology.AppPending, Want: 1, AwaitedJob: "migrate",
		Copies: []topology.CopyStatus{{ID: "web/0", NoPlace: "waits"}},
	}
	expect(t, Diagnose(Input{Apps: []topology.AppStatus{st}}, now).All[0].Command, "ganglion why migrate")
}

func TestRestartThatFindsNoDataAdvisesTheMirrorOnce(t *testing.T) {
	const restore = "ganglion move web/0 h3 --from-mirror"
	in := troublestest.Well()
	web := &in.Apps[0]
	troublestest.Fail(web, 0, topology.CopyFailed)
	web.State, web.FailedCopy = topology.AppHeld, "web/0"
	web.Rollout = topology.Rollout{Outcome: topology.OutcomeHeld, Reason: "web/0 on h1: its data is missing; to start from its mirror: " + restore}
	web.Data[0].Missing, web.Data[0].Mirror.Host, web.Data[0].Mirror.Taken = true, "h3", now.Add(-time.Minute)
	web.Data[0].MissingVolume = "data"
	web.Data[0].Recovery = &topology.Recovery{Remedies: []topology.Remedy{{Action: topology.RemedyMirror, Copy: topology.CopyKey{App: "web"}, Host: "h3"}}}

	expect(t, outline(in), "critical data-missing")
	got := Diagnose(in, now).Troubles[0]
	expect(t, got.Why, "The directory data of web/0 is gone from host h1.")
	expect(t, got.Command, restore)
}

func TestDataOfARemovedCopyIsNeverOverdue(t *testing.T) {
	in := troublestest.Well()
	web := &in.Apps[0]
	web.Data[1].Mirror.Late = true
	expect(t, outline(in), "warning mirror-late")
	web.Copies, web.Want, web.Ready = web.Copies[:1], 1, 1
	expect(t, outline(in), "")
}

func TestPortWithoutAPrimaryCopyIsAWarningAndThenCritical(t *testing.T) {
	for _, c := range []struct {
		change func(*Input, *topology.AppStatus)
		want   string
	}{
		{func(*Input, *topology.AppStatus) {}, "critical none-selected; none-selected/web"},
		{func(_ *Input, st *topology.AppStatus) {
			st.Service.UnselectedSince = now.Add(-29 * time.Second)
		}, "warning none-selected; "},
		{func(_ *Input, st *topology.AppStatus) { st.Copies[1].Selected = []string{"primary"} }, "; "},
		{func(_ *Input, st *topology.AppStatus) { st.State = topology.AppStopped }, "; "},
		{func(_ *Input, st *topology.AppStatus) { st.Want = 0 }, "; "},
		{func(_ *Input, st *topology.AppStatus) {
			troublestest.Fail(st, 0, topology.CopyBackoff)
			troublestest.Fail(st, 1, topology.CopyBackoff)
		}, "critical app-down; app/web"},
		{func(in *Input, st *topology.AppStatus) {
			in.Hosts[0].Status, in.Hosts[0].Reporting = "failed", false
			troublestest.Fail(st, 0, topology.CopyLost)
		}, "critical host-lost, critical none-selected, warning voter-missing, warning app-short; warning/host-lost/h1 none-selected/web"},
	} {
		in := troublestest.Well()
		in.Apps[0].Service = &topology.ServiceStatus{Selected: []string{"primary"}, UnselectedSince: now.Add(-30 * time.Second)}
		c.change(&in, &in.Apps[0])
		expect(t, outline(in)+"; "+keys(in, Warning), c.want)
	}
}

func TestFullVolumeDiskIsReportedOnceAsCritical(t *testing.T) {
	in := troublestest.Well()
	h := &in.Hosts[0]
	h.Disk, h.DiskFull, h.Cordon = "disk full", true, &api.Cordon{Cause: topology.CordonDiskFull}
	h.Notes = []api.Note{{Kind: HostDisk, Text: "disk full"}}
	expect(t, outline(in), "critical host-disk, critical data-disk, warning host-cordoned")
}

func TestHostUnreachableOnlyByGossipIsANetworkWarningNotALostHost(t *testing.T) {
	in := troublestest.Well()
	in.Hosts[2].Status, in.Hosts[2].Notes = "failed", []api.Note{{Kind: HostNetwork, Text: "gossip does not reach it"}}
	expect(t, keys(in, Warning), "warning/host-network/h3")
}

func TestFirstWarningOfAHostBecomesItsHeadline(t *testing.T) {
	in := troublestest.Well()
	in.Hosts[2].Notes = []api.Note{{Kind: HostNetwork, Text: "h3 cannot be reached"}, {Kind: HostNetwork, Text: "UDP port 7949 is closed"}}
	expect(t, Diagnose(in, now).Alarms(Warning).List[0].Why, "h3 cannot be reached")
}

func TestLostHostAdviceListsAppStartBeforeMemberReplacement(t *testing.T) {
	in := withoutH1()
	db, web := &in.Apps[1], &in.Apps[2]
	web.Quorum = &topology.QuorumStatus{MinReady: 1, Spare: "h3"}
	db.Data = []topology.CopyData{{Copy: "db/0", Host: "h1", Recovery: &topology.Recovery{
		Remedies: []topology.Remedy{{Action: topology.RemedyBackup, Copy: topology.CopyKey{App: "db"}}},
	}}}
	expect(t, Diagnose(in, now).Troubles[0].Command, "ganglion backup restore db/0")

	db.Data[0].Recovery.Remedies = nil
	expect(t, Diagnose(in, now).Troubles[0].Command, "ganglion remove h1 --force --replace")
}
