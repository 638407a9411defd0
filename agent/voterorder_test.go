package agent

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// TestOrderToStopARaftServerNeedsTheSignatureOfTheMesh: without a leader, a host accepts only an order with the
// seal of the mesh.
func TestOrderToStopARaftServerNeedsTheSignatureOfTheMesh(t *testing.T) {
	id, cmds, err := enrolment.NewMesh("main", "h1", state.Level, trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	st, res := state.New().Apply(1, cmds[0])
	if res.Err != nil {
		t.Fatal(res.Err)
	}
	_, foreign, err := enrolment.NewMesh("main", "h1", state.Level, trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	elsewhere, _ := state.New().Apply(1, foreign[0])
	req := peerapi.VoterRequest{Server: "s1", Term: 7}
	order := func(s *state.State, host string, change func(*peerapi.VoterRequest)) peerapi.VoterRequest {
		sealed, err := mesh.SignVoterRequest(s, host, req)
		if err != nil {
			t.Fatal(err)
		}
		change(&sealed)
		return sealed
	}
	asIs := func(*peerapi.VoterRequest) {}
	if err := mesh.VerifyVoterRequest(id, "s1", order(st, "h1", asIs)); err != nil {
		t.Fatal(err)
	}
	sig, _, err := id.Sign("voter", []byte(`h1 false "s1" 7`))
	if err != nil {
		t.Fatal(err)
	}
	for name, bad := range map[string]peerapi.VoterRequest{
		"no seal":             req,
		"a host's signature":  order(st, "h1", func(r *peerapi.VoterRequest) { r.Seal = sig }),
		"another mesh's seal": order(elsewhere, "h1", asIs),
		"another host's":      order(st, "h2", asIs),
		"another term":        order(st, "h1", func(r *peerapi.VoterRequest) { r.Term++ }),
		"another wish":        order(st, "h1", func(r *peerapi.VoterRequest) { r.Run = true }),
	} {
		if err := mesh.VerifyVoterRequest(id, "s1", bad); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := mesh.VerifyVoterRequest(id, "s2", order(st, "h1", asIs)); api.CodeOf(err) != api.CodeRejected {
		t.Errorf("an order for a server that is gone ends the next one: %v", err)
	}
}
