package quorum

import (
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// recovered is the first index after a recovery.
const recovered = 1 << 32

func logOf(name string, term, end uint64, leads bool) survivorReport {
	return survivorReport{Survey: peerapi.Survey{Survivor: state.Survivor{Name: name}, Server: name, LogTerm: term, LogEnd: end, Leads: leads}}
}

func TestQuorumRecoveryChoosesTheNewestRaftLog(t *testing.T) {
	for why, answers := range map[string][]survivorReport{
		"it is longer":         {logOf("a", 2, 10, false), logOf("best", 2, 11, false)},
		"its term is later":    {logOf("a", 2, 99, false), logOf("best", 3, 11, false)},
		"it was recovered":     {logOf("a", 9, 99, true), logOf("best", 3, recovered, false)},
		"it leads":             {logOf("a", 2, 12, false), logOf("best", 2, 11, true)},
		"it is the first":      {logOf("best", 2, 10, false), logOf("c", 2, 10, false)},
		"the other has no log": {logOf("a", 0, 0, false), logOf("best", 1, 1, false)},
	} {
		if got := hostWithNewestLog(answers).Name; got != "best" {
			t.Errorf("%s: chose %s", why, got)
		}
	}
}

func TestHasQuorum(t *testing.T) {
	st := consensus.Status{LogEnd: recovered, Peers: []consensus.Peer{{ID: "a", Voter: true}, {ID: "b", Voter: true}, {ID: "c", Voter: true}, {ID: "d"}}}
	for name, c := range map[string]struct {
		other survivorReport
		want  bool
	}{
		"two voters of three":        {logOf("b", 1, recovered, false), true},
		"a server without a vote":    {logOf("d", 1, recovered, false), false},
		"a leader that is not known": {logOf("e", 1, recovered+5, true), true},
		"a leader of the lost log":   {logOf("e", 1, 5, true), false},
	} {
		if got := hasQuorum(st, []survivorReport{logOf("a", 1, recovered, false), c.other}); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// The plan names the copies that start elsewhere, and the data that is left of those that wait.
func TestQuorumRecoveryPlanNamesMovedAndStrandedCopies(t *testing.T) {
	w := statetest.NewWorld(t)
	w.Enrol("kept", "lost")
	obs := state.Observations{Settled: true, Hosts: map[string]state.HostObs{}}
	for _, name := range []string{"kept", "lost"} {
		obs.Hosts[name] = state.HostObs{Alive: true, Reported: true, HostFacts: state.HostFacts{CPU: 4, Memory: 8 << 30}}
	}
	app := func(name string, volumes map[string]intent.Volume) intent.App {
		return statetest.NewApp(name, 1, func(a *intent.App) { a.Place.Host, a.Volumes = "lost", volumes })
	}
	w.Put(app("web", nil), app("db", map[string]intent.Volume{"data": {Mirror: &intent.Mirror{}}}), app("files", map[string]intent.Volume{"data": {}}))
	cluster := app("kv", map[string]intent.Volume{"data": {}})
	cluster.Ports = map[string]intent.Port{"peer": {Static: 2380, Peers: true}}
	w.Put(cluster)
	for range 2 { // placements, then holders
		for _, c := range planner.Decide(w.State, obs).Commands {
			w.Must(c)
		}
	}
	lost, _ := w.State.Host("lost")
	c := state.QuorumRecovery{Lost: []state.Host{lost}, Survivors: []state.Survivor{{Name: "kept", ID: "id-kept"}}}
	after, _, err := w.State.RebuildAfterQuorumLoss(c)
	if err != nil {
		t.Fatal(err)
	}
	plan := New(Config{Mesh: mesh.Membership{Self: &mesh.Self{Name: "kept"}}}).describePlan(w.State, after, c)
	stranded := []api.StrandedCopy{{Copy: topology.CopyKey{App: "db"}, Host: "lost", Mirror: "kept"}, {Copy: topology.CopyKey{App: "files"}, Host: "lost"}}
	stranded = append(stranded, api.StrandedCopy{Copy: topology.CopyKey{App: "kv"}, Host: "lost", Elsewhere: true})
	if !reflect.DeepEqual(plan.Stranded, stranded) || !reflect.DeepEqual(plan.Replaced, []topology.CopyKey{{App: "web"}}) {
		t.Errorf("%+v", plan)
	}
	if allRemovedByRecovery(w.State, []string{"lost"}) || !allRemovedByRecovery(after, []string{"lost"}) ||
		allRemovedByRecovery(after, []string{"lost", "kept"}) || allRemovedByRecovery(after, nil) {
		t.Error("only a second request for the same hosts counts as done")
	}
}

func TestQuorumRecoveryRefusesToDeclareItsOwnHostLost(t *testing.T) {
	r := New(Config{Mesh: mesh.Membership{Self: &mesh.Self{Name: "h1"}}})
	for range 2 { // a refusal ends its turn
		_, err := r.Recover(t.Context(), api.QuorumRequest{Lost: []string{"h2", "h1"}}, "root")
		if api.CodeOf(err) != api.CodeRejected || !strings.Contains(err.Error(), "it is this host; nothing was changed") ||
			errors.As(err, new(retryableRecoveryError)) {
			t.Error(err)
		}
	}
}

func TestHostSurveyLimitsConcurrentRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sum atomic.Int64
		const n = 2*maxParallelSurveys + 1
		begun := time.Now()
		forEachInParallel(n, func(i int) { time.Sleep(surveyTimeout); sum.Add(int64(i) + 1) })
		if took := time.Since(begun); took != 3*surveyTimeout || sum.Load() != n*(n+1)/2 {
			t.Errorf("took %v, with the sum %d", took, sum.Load())
		}
	})
}
