package virtual

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// hostGone is a mesh with a rule that runs a real command, once for each failed host.
type hostGone struct {
	*Mesh
	rule intent.Reflex
	log  string // the command adds the name of the failed host to this file
}

// runHostGone runs a test on a mesh with that rule. The command fails while the file log+".fail" exists.
func runHostGone(t *testing.T, hosts int, test func(t *testing.T, m hostGone)) {
	tiertest.NeedRoot(t, "runs a command as root")
	Run(t, Config{Hosts: hosts, HostBlocks: hosts, Seed: 1}, func(t *testing.T, mesh *Mesh) {
		m := hostGone{Mesh: mesh, log: filepath.Join(t.TempDir(), "gone")}
		script := fmt.Sprintf("#!/bin/sh\necho $GANGLION_PEER >> %s\ntest ! -e %[1]s.fail\n", m.log)
		m.must("write the command", os.WriteFile(m.log+".sh", []byte(script), 0o755))
		m.rule = intent.Reflex{
			Name: "gone", Scope: "peer:*", When: "peer.state == 'failed'", For: intent.Duration(30 * time.Second), Once: true, LocalRepair: true,
			Act: []intent.Action{{Op: "emit", Target: "gone"}, {Op: "run", Target: m.log + ".sh", Args: map[string]string{"user": "root"}}},
		}
		m.Form()
		m.AwaitVoters(2*time.Minute, 3)
		m.declareReflexes(m.rule)
		Sleep(5 * time.Second)
		test(t, m)
	})
}

// wantRuns lets time pass, and checks for which hosts the command has run since the last call.
func (m hostGone) wantRuns(after time.Duration, when string, hosts ...*Host) {
	m.t.Helper()
	Sleep(after)
	data, _ := os.ReadFile(m.log) // missing before the first run
	m.must("empty the log", os.WriteFile(m.log, nil, 0o644))
	var want []string
	for _, h := range hosts {
		want = append(want, h.Name)
	}
	got := strings.Fields(string(data))
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		m.t.Fatalf("%s: the command ran for %v, want %v", when, got, want)
	}
}

func TestCommandAboutAFailedHostRunsOnceForEachIncident(t *testing.T) {
	runHostGone(t, 5, func(t *testing.T, m hostGone) {
		first := m.Leader()
		first.Crash()
		m.wantRuns(25*time.Second, "before the time of for")
		m.wantRuns(3*time.Minute, "the leader has failed", first)

		second := m.Leader()
		second.Kill()
		second.Start()
		m.wantRuns(2*time.Minute, "the leader's agent has restarted")
		m.rule.For *= 2
		m.declareReflexes(m.rule)
		m.wantRuns(2*time.Minute, "the rule has changed")

		first.Start()
		m.AwaitMembers(time.Minute, 5)
		m.wantRuns(time.Minute, "the host is back")
		_, others := m.byRole()
		two := []*Host{first, slices.DeleteFunc(others, func(h *Host) bool { return h == first })[0]}
		for _, h := range two {
			h.Crash()
		}
		m.wantRuns(3*time.Minute, "it has failed anew, with another", two...)

		for _, h := range two {
			h.Start()
		}
		m.AwaitMembers(time.Minute, 5)
		if fired, refused := acts(t, m.Mesh); len(fired) != 3 || len(refused) > 0 {
			t.Errorf("events: fired %+v, suppressed %v", fired, refused)
		}
	})
}

func TestHostThatIsCutOffRunsNoCommandAboutTheOthers(t *testing.T) {
	runHostGone(t, 3, func(t *testing.T, m hostGone) {
		cutOff := m.Leader()
		m.Isolate(cutOff)
		m.wantRuns(2*time.Minute, "the leader is cut off", cutOff)
		m.Heal()
		m.wantRuns(2*time.Minute, "it is back")

		m.CutLinks(func(from, to string) bool { return from != to })
		m.wantRuns(2*time.Minute, "each host is alone")
		m.Heal()
		m.wantRuns(2*time.Minute, "all are back")
	})
}

func TestFailedCommandAboutAHostIsRetried(t *testing.T) {
	runHostGone(t, 3, func(t *testing.T, m hostGone) {
		m.must("make the command fail", os.WriteFile(m.log+".fail", nil, 0o644))
		failed := m.but(m.Leader())[0]
		failed.Crash()
		m.wantRuns(time.Minute, "the first try", failed)
		m.must("repair the command", os.Remove(m.log+".fail"))
		m.wantRuns(5*time.Minute, "the second try", failed)
	})
}

func TestTrialOfARuleWithOnceNamesTheLeader(t *testing.T) {
	runHostGone(t, 3, func(t *testing.T, m hostGone) {
		leader := m.Leader()
		failed := m.but(leader)[0]
		actingHosts := func() (hosts []string) {
			var trial api.Trial
			m.Post("/v1/reflexes/try", api.TrialRequest{Rules: []api.TrialRule{{Reflex: m.rule}}}, &trial)
			for _, h := range trial.Hosts {
				for _, rule := range h.Rules {
					if slices.ContainsFunc(rule.Targets, func(x api.TargetTrial) bool { return x.Verdict == api.VerdictActs }) {
						hosts = append(hosts, h.Host)
					}
				}
			}
			return hosts
		}
		failed.Crash()
		Sleep(15 * time.Second)
		if hosts := actingHosts(); !slices.Equal(hosts, []string{leader.Name}) {
			t.Errorf("before the action, the rule would act on %v", hosts)
		}
		m.wantRuns(time.Minute, "the host has failed", failed)
		if hosts := actingHosts(); hosts != nil {
			t.Errorf("after the action, the rule would act on %v", hosts)
		}
	})
}

func TestCommandAboutAHostRunsOnceAsAMeshWideAction(t *testing.T) {
	runHostGone(t, 3, func(t *testing.T, m hostGone) {
		m.declareHosts(mayRun)
		m.takeTurns()
		atOnce(t, m.Mesh)
		m.rule.LocalRepair, m.rule.Limit, m.rule.Cooldown = false, "5/1h", intent.Duration(time.Minute)
		m.declareReflexes(m.rule)
		failed := m.Leader()
		failed.Crash()
		m.wantRuns(4*time.Minute, "with allow_run", failed)
	})
}

func TestEmitAboutAFailedHostHappensOnce(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(time.Minute, 3)
		m.declareReflexes(intent.Reflex{
			Name: "gone", Scope: "peer:*", When: "peer.state == 'failed'", Once: true, Act: []intent.Action{{Op: "emit", Target: "gone"}},
		})
		failed := m.Leader()
		Sleep(5 * time.Second)
		failed.Crash()
		Sleep(2 * time.Minute)
		failed.Start()
		m.AwaitMembers(time.Minute, 3)
		if fired, _ := acts(t, m); len(fired) != 1 || fired[0].Target != "peer:"+failed.Name {
			t.Errorf("fired: %+v", fired)
		}
	})
}
