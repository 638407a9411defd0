package overview

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAProjectNamesTheAppsThatFailItsRelease(t *testing.T) {
	in := wellMesh(3, 4)
	failed := topology.Release{Number: 7, Note: "new search", Outcome: topology.ReleaseFailed}
	in.Apps[0].Set, in.Apps[0].Release = "blog", topology.Release{Number: 3, Note: "first", RollbackTo: 1, Outcome: topology.ReleaseDone}
	in.Apps[1].Set, in.Apps[1].Release = "shop", failed
	in.Apps[1].Rollout.Failed, in.Apps[1].Rollout.Reason = "0123456789ab", "a1/0 exited in an earlier release"
	in.Apps[2].Set, in.Apps[2].Release, in.Apps[2].FailsRelease = "shop", failed, true
	in.Apps[3].Set = "without-releases"

	var got []string
	for _, p := range Build(in, now).Projects {
		got = append(got, fmt.Sprint(p.Name, "|", p.Present.Level, "|", p.Present.Note, "|", p.Cause))
	}
	if want := "[shop|warning|new search|Release 7 failed because of the app a2. blog|well|rollback to 1: first|]"; fmt.Sprint(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestTheQuestionOfARollbackNamesAllThatHappensAndAcceptsNoRisk(t *testing.T) {
	web := api.AppRollback{App: "web"}
	web.From, web.Versions = "bbb", map[string]string{"web": "aaa"}
	web.Changes = []intent.Change{{Fields: []intent.FieldChange{{Path: "run.env.KEY", From: "hunter2", To: "hunter1"}}}}
	web.Risks = api.NewRisks(api.RiskVolumeFiles, "web", "web would no longer see /data")
	got := DescribeRollback("shop", 3, api.SetRollbackResponse{
		Apps: []api.AppRollback{web}, Secrets: map[string]int{"db": 2}, Pruned: []string{"cache"},
		Kept: []api.KeptVersion{{App: "mail", Why: api.KeptNoEarlier}}, Risks: api.NewRisks(api.RiskMigration, "", "job migrate has changed"),
	}).Action

	const want = `Return shop to release 3?
App web goes back from version bbb to version aaa, which changes run.env.KEY.
Secret db goes back to its value v2.
Note: mail keeps its version: it was added after that release.
A rollback cannot bring back the pruned cache.
Risk: job migrate has changed.
Risk: web would no longer see /data.`
	if body, _ := json.Marshal(got.Body); got.Question != want || got.Path != "/v1/sets/shop/rollback" || string(body) != `{"release":3}` {
		t.Errorf("got %s %s with the question\n%s", got.Path, body, got.Question)
	}
	if none := DescribeRollback("shop", 3, api.SetRollbackResponse{}); none.Action != nil || none.Nothing == "" {
		t.Errorf("without a change: %+v", none)
	}
}
