package agent

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func emitAt(t *testing.T, c *wire.Client, name string) (e api.Emitted, err error) {
	err = c.Post(t.Context(), "/v1/local/events", nil, api.EmitRequest{Name: name}, &e)
	return e, err
}

// TestEmittedEventTriggersRules: rules on all hosts hear an emitted event. Only a token that may write to the whole mesh can emit.
func TestEmittedEventTriggersRules(t *testing.T) {
	t.Parallel()
	hosts := startMesh(t, 2)
	h1 := hosts[0]
	h1.sense(t, "sense.count > 0", intent.Sense{Name: "orders", Events: []string{"user.disable.>"}})
	for _, h := range hosts {
		awaitRules(t, h, 1)
	}

	for _, token := range []api.TokenRequest{operatorToken("reader", topology.CanRead), operatorToken("of-web", topology.CanWrite, "web")} {
		if _, err := emitAt(t, h1.login(t, token).at(t, h1), "disable"); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("emit as %s: %v", token.Name, err)
		}
	}
	for _, name := range []string{"", "a.b", "a/b", "*", "Disable"} {
		if _, err := emitAt(t, h1.Client, name); api.CodeOf(err) != api.CodeInvalid {
			t.Errorf("emit %q: %v", name, err)
		}
	}

	emitted, err := emitAt(t, h1.login(t, operatorToken("ann", topology.CanWrite)).at(t, h1), "disable")
	if err != nil || emitted.Subject != "user.disable.h1.emitted" {
		t.Fatalf("%+v, %v", emitted, err)
	}
	for _, h := range hosts {
		h.fired(t, "of-orders")
		if cause := h.told(t, "reflex.of-orders.*.fired")[0].CauseID; cause != emitted.ID {
			t.Errorf("%s fired because of %q, want %q", h.cfg.Name, cause, emitted.ID)
		}
	}
	if list := h1.told(t, "user.>"); len(list) != 1 || !strings.Contains(string(list[0].Data), "ann") {
		t.Errorf("recorded: %s", texts(list))
	}
	ofApp := &host{Client: h1.login(t, operatorToken("of-disable", topology.CanRead, "disable")).at(t, h1)}
	if list := ofApp.told(t, "user.>"); len(list) > 0 {
		t.Errorf("the token of an app with the event's name reads: %s", texts(list))
	}
}

func TestEmittingAnEventNeedsNoLeader(t *testing.T) {
	t.Parallel()
	hosts := startMesh(t, 3)
	h := hosts[2]
	awaitVoters(t, hosts[0], 3)
	hosts[0].sense(t, "sense.count > 0", intent.Sense{Name: "orders", Events: []string{"user.disable.>"}})
	awaitRules(t, h, 1)
	hosts[1].stop(t)
	hosts[0].stop(t)
	node := memberOf(h.agent).raft.Node()
	waittest.Until(t, "no leader", func() bool { return node.Status().LeaderAddr == "" })

	// The sense may still be reconnecting from the NATS server of a stopped host, and misses events meanwhile.
	waittest.Until(t, "the rule has fired", func() bool {
		if _, err := emitAt(t, h.Client, "disable"); err != nil {
			t.Fatal(err)
		}
		return len(h.told(t, "reflex.of-orders.*.fired")) > 0
	})
}
