package mesh

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestLoserOfTwoAppliesLearnsThatTheAppWasChangedMeanwhile(t *testing.T) {
	const want = "apply app web: it was changed by another apply or command meanwhile; nothing was applied; check that change, and try again"
	w := statetest.NewWorld(t)
	for count := 1; count <= 2; count++ { // the winner first creates the app, and then changes it
		loser := state.PutIntents{
			Intents: intent.Intents{Apps: []intent.App{statetest.NewApp("web", 9)}},
			Expect:  map[string]uint64{"web": w.State.LastModifiedIndex("web")},
		}
		w.Put(statetest.NewApp("web", count))
		if err := Rejection(w.Apply(state.Command{PutIntents: &loser}).Err); err.Error() != want || api.CodeOf(err) != api.CodeRejected {
			t.Errorf("%q with code %s, want %q", err, api.CodeOf(err), want)
		}
	}
}
