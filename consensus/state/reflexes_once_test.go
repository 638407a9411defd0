package state_test

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestIncidentOfAPeerIsMarkedOnlyOnce(t *testing.T) {
	w := NewWorld(t)
	rule := intent.Reflex{Name: "gone", Scope: "peer:*", When: "peer.state == 'failed'", Act: []intent.Action{{Op: "emit", Target: "gone"}}}
	declare := func() {
		w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Reflexes: []intent.Reflex{rule}}}})
	}
	wantMark := func(peer string, accepted bool, when string) {
		t.Helper()
		if res := w.Apply(Command{PeerHandled: &MarkPeerHandled{Rule: "gone", Peer: peer}}); (res.Err == nil) != accepted {
			t.Errorf("%s: the mark of %s gave %v", when, peer, res.Err)
		}
	}

	declare()
	wantMark("h2", false, "without once")
	rule.Once = true
	declare()
	wantMark("h2", true, "at first")
	wantMark("h1", true, "for another host")
	wantMark("h2", false, "for the same incident")
	rule.For = intent.Second
	declare()
	wantMark("h2", false, "after a change of the rule")
	w.Must(Command{PeerHandled: &MarkPeerHandled{Rule: "gone", Peer: "h2", Undo: true}})
	wantMark("h2", true, "for the next incident")
	wantMark("h1", false, "while the other host's incident lasts")
}
