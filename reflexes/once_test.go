package reflexes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

const hostGoneRule = `reflex "gone" {
  scope        = "peer:*"
  when         = "peer.state == 'failed'"
  for          = "30s"
  clear_for    = "20s"
  once         = true
  act          = [run("/usr/local/bin/host-gone", { user = "root" })]
  local_repair = true
}`

func peerState(state string) []Reading {
	return []Reading{{Var: PeerState, Target: Target{ScopePeer, "h2"}, Value: Text(state)}}
}

func allHandled(PeerIncident) bool { return true }

func TestOnceIsRefusedWhereItCannotWork(t *testing.T) {
	compiler, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	const failed = "peer.state == 'failed'"
	for _, tc := range []struct {
		app, scope, when, act string
		once                  bool
		want                  string
	}{
		{"", "host", "peers.failed > 0", `emit("x")`, true, `write scope = "peer:*"`},
		{"web", "peer:*", failed, `emit("x")`, true, "outside of the app"},
		{"", "peer:*", "peer.failures > 0", `emit("x")`, true, "a condition that lasts"},
		{"", "peer:*", failed, `restart("web")`, true, "once allows run, emit and webhook"},
		{"", "peer:*", failed, `restart("unit:nginx.service")`, true, "once allows run, emit and webhook"},
		{"", "peer:*", failed, `claim("10.0.0.10/24")`, true, "once allows run, emit and webhook"},
		{"", "peer:*", failed, `drain_self()`, true, "once allows run, emit and webhook"},
		{"", "peer:*", failed, `run("/bin/x", { user = "root" })`, false, "write once = true"},
	} {
		text := fmt.Sprintf("reflex \"r\" {\nscope = %q\nwhen = %q\nact = [%s]\nonce = %t\nlimit = \"1/1h\"\ncooldown = \"1m\"\n}", tc.scope, tc.when, tc.act, tc.once)
		in, err := hcl.Parse("rules.hcl", []byte(text))
		if err == nil {
			_, err = compiler.Compile(in.Reflexes[0], tc.app)
		}
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestFollowerWaitsSilentlyAndActsOnceAsTheLeader(t *testing.T) {
	h := newRepairHost(t, compile(t, hostGoneRule), peerState("failed")...)
	h.inputs.NotHere = ReasonNotLeader
	h.run(20 * time.Minute)
	h.facts = peerState("alive")
	h.run(time.Minute)
	h.facts = peerState("failed")
	h.run(20 * time.Minute)
	if len(h.acts)+len(h.outcomes) > 0 || h.troubleText() != "" {
		t.Fatalf("as a follower: actions %+v, outcomes %+v, trouble %q", h.acts, h.outcomes, h.troubleText())
	}

	h.inputs = SafeguardInputs{Repair: true, GateShut: true}
	for _, wait := range []time.Duration{time.Second, 20 * time.Minute} {
		if h.run(wait); len(h.acts) != 1 || !h.acts[0].Once || h.troubleText() != "" {
			t.Fatalf("after %v as the leader: actions %+v, trouble %q", wait, h.acts, h.troubleText())
		}
	}
}

func TestHandledIncidentIsOverOnlyWhenTheRuleIsKnownToBeClear(t *testing.T) {
	h := newRepairHost(t, compile(t, hostGoneRule))
	h.inputs.NotHere = ReasonHandled
	for _, step := range []struct {
		facts []Reading
		wait  time.Duration
		over  bool
	}{
		{nil, time.Minute, false}, // an agent that has just started knows no failed peer
		{peerState("alive"), 10 * time.Second, false},
		{peerState("failed"), 10 * time.Second, false},
		{peerState("failed"), time.Minute, false},
		{peerState("alive"), 10 * time.Second, false},
		{peerState("alive"), 11 * time.Second, true},
	} {
		h.facts = step.facts
		h.run(step.wait)
		if over := h.e.ReviewPeerIncidents(h.now, allHandled); slices.Contains(over, PeerIncident{"gone", "h2"}) != step.over {
			t.Errorf("at %v: over are %v", h.now, over)
		}
	}
}

func TestLeaderThatMissedTheEndOfAnIncidentActsOnTheNext(t *testing.T) {
	h := newRepairHost(t, compile(t, hostGoneRule), peerState("failed")...)
	h.run(2 * time.Minute)
	h.e.ReviewPeerIncidents(h.now, allHandled)
	if h.run(2 * time.Minute); len(h.acts) != 1 {
		t.Fatalf("%d actions in the first incident", len(h.acts))
	}
	h.e.ReviewPeerIncidents(h.now, func(PeerIncident) bool { return false })
	if h.run(2 * time.Minute); len(h.acts) != 2 {
		t.Errorf("%d actions after another leader has removed the mark", len(h.acts))
	}
}
