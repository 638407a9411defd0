package troubles_test

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
)

func TestAdviceForLostDataIsTheLeaders(t *testing.T) {
	const text = "; to start from its mirror: ganglion move db/0 h3 --from-mirror"
	key := topology.CopyKey{App: "db"}
	for name, c := range map[string]struct {
		recovery *topology.Recovery
		want     string
	}{
		"another host than the holder": {
			&topology.Recovery{Remedies: []topology.Remedy{{Action: topology.RemedyMirror, Copy: key, Host: "h3"}}},
			"db/0 on h1: waits.\nIf host h1 does not come back, let db/0 start from its mirror, without the later writes: ganglion move db/0 h3 --from-mirror",
		},
		"no host": {
			&topology.Recovery{NoHost: "of 2, 2 with port 80 taken"},
			"db/0 on h1: waits.\nNo host can take db/0: of 2, 2 with port 80 taken. " +
				"If host h1 does not come back, make room on a host or add one. The hosts: ganglion hosts",
		},
		"a leader of 0.6": {nil, "db/0 on h1: waits" + text + ".\nSee all ways to start it: ganglion status db"},
	} {
		in := withoutH1()
		db := &in.Apps[1]
		db.Copies[0].Why, db.Copies[0].Remedies = "waits"+text, text
		db.Data = []topology.CopyData{{Copy: "db/0", Host: "h1", Recovery: c.recovery, Mirror: &topology.MirrorStatus{Host: "h2", Taken: now}}}
		if got := strings.Join(ExplainHealth(in, "db", now)[1:3], "\n"); got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
	}
}

func TestAdviceNamesNoCommandThatWouldBeRefused(t *testing.T) {
	unplaced := topology.CopyStatus{ID: "db/0", State: topology.CopyPending, NoPlace: "port 80 is taken"}
	held := topology.Rollout{From: "v1", Reason: "exit 1", Outcome: topology.OutcomeHeld}
	for want, db := range map[string]topology.AppStatus{
		"ganglion scale db 1":      {State: topology.AppSteady},
		"ganglion live show infra": {State: topology.AppSteady, Live: &topology.AppLive{Set: "infra"}},
		"ganglion hosts -o wide":   {State: topology.AppSteady, Kind: intent.KindPerHost},
		"ganglion status db": {
			State: topology.AppDegraded, Want: 1, Copies: []topology.CopyStatus{unplaced},
			Data: []topology.CopyData{{Copy: "db/0", Host: "h1", Available: true}},
		},
		"ganglion rollback db":          {State: topology.AppHeld, Want: 1, Version: "v2", Rollout: held},
		"ganglion logs db --version v2": {State: topology.AppHeld, Want: 1, Version: "v2", Rollout: held, NoRollback: "cannot"},
	} {
		in := troublestest.Well()
		db.App, in.Apps[0].Needs = "db", []string{"db"}
		in.Apps = append(in.Apps, db)
		expect(t, Diagnose(in, now).Troubles[0].Command, want)
	}
}

func TestDrainOfACordonedHostIsAdvisedOnlyIfItsDataCanMove(t *testing.T) {
	in := troublestest.Well()
	in.Hosts[0].Cordon = &api.Cordon{Cause: topology.CordonRule}
	expect(t, Diagnose(in, now).Troubles[0].Command, "ganglion drain h1 --move-data")

	in.Apps[0].Data[0].Stays = "no host will do"
	if got := Diagnose(in, now).Troubles[0]; got.Command != "" || !strings.HasSuffix(got.Why, "web/0 cannot move: no host will do.") {
		t.Errorf("%+v", got)
	}
}

func TestTroubleOffersTheActionThatEndsIt(t *testing.T) {
	const dismiss = "/v1/apps/web/dismiss"
	paths := map[Kind]string{
		Frozen: "/v1/thaw", NeedsStopped: "/v1/apps/db/start", StoppedByReflex: "/v1/apps/web/start",
		RolledBack: dismiss, WritesLost: dismiss, DataOlder: dismiss, RestoreFailed: dismiss, MountHome: dismiss,
	}
	troublestest.Each(t, now, func(t *testing.T, _ Input, got Trouble) {
		path := ""
		if got.Action != nil {
			path = got.Action.Path
		}
		expect(t, path, paths[got.Kind])
	})
}

func TestAppThatAwaitsItsFilesIsNotStartedByAClick(t *testing.T) {
	in := troublestest.Well()
	in.Apps[0].Needs = []string{"db"}
	in.Apps = append(in.Apps, topology.AppStatus{App: "db", State: topology.AppStopped, AwaitsData: true})
	if got := Diagnose(in, now).Troubles[0]; got.Action != nil || !strings.Contains(got.Advice, "without its files") {
		t.Errorf("%+v", got)
	}
}

func TestRollBackOfAHeldVersionAsksForTheVersionThatItNames(t *testing.T) {
	in := troublestest.Well()
	web := &in.Apps[0]
	web.State, web.Version, web.Rollout = topology.AppHeld, "v2", topology.Rollout{From: "v1", Reason: "exit 1", Outcome: topology.OutcomeHeld}
	action := Diagnose(in, now).Troubles[0].Action
	expect(t, action.Question+" "+action.Body.(api.RollbackRequest).To, "Roll web back to version v1? v1")
}

func TestTroubleNamesOnlyACopyThatHasTheFailedVersion(t *testing.T) {
	in := troublestest.Well()
	web := &in.Apps[0]
	web.State, web.Rollout, web.Copies[1].Version = topology.AppRolling, topology.Rollout{Failed: "v2", Reason: "exit 1"}, "v2"
	for failed, want := range map[string]string{"web/0": "", "web/1": "web/1", "web/2": ""} {
		web.FailedCopy = failed
		expect(t, Diagnose(in, now).Troubles[0].Copy, want)
	}

	in = troublestest.Well()
	in.Apps[0].Data[1].Loss, in.Apps[0].Copies = "it started from its mirror", in.Apps[0].Copies[:1]
	got := Diagnose(in, now).Troubles[0]
	expect(t, got.Text+got.Copy, "web/1 may have lost writes.")
}
