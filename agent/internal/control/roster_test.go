package control

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestFloatingIPIsListedOnlyForTheHostThatHoldsIt(t *testing.T) {
	const addr = "10.77.0.100"
	held := []state.HeldAddress{{Address: addr, Host: "h1", Token: 7}}
	for _, c := range []struct {
		name, host string
		wants      []string
		fresh      bool
		shown      int
	}{
		{"holder", "h1", []string{addr}, true, 1},
		{"holder that could not add it", "h1", nil, true, 0},
		{"silent holder", "h1", nil, false, 1},
		{"candidate", "h2", []string{addr}, true, 0},
	} {
		if got := floatingAddressesAt(c.host, held, peerapi.Report{ReflexFacts: state.ReflexFacts{Wants: c.wants}}, c.fresh); len(got) != c.shown {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

func TestRefusalOfAReinstalledHostNamesTheRemedy(t *testing.T) {
	st, _ := state.New().Apply(1, state.Command{Found: &state.InitializeMesh{MeshID: "id", Name: "main"}})
	st, _ = st.Apply(2, state.Command{EnrolHost: &state.EnrolHost{Name: "h2", ID: "old"}})
	s, join := &Control{}, trust.JoinRequest{Host: "h2", HostID: "new"}
	if err := s.checkNameFree(st, join); err == nil || !strings.Contains(err.Error(), "ganglion remove h2 --force on a member") {
		t.Errorf("another key: %v", err)
	}
	join.HostID = "old"
	if err := s.checkNameFree(st, join); err != nil {
		t.Errorf("the same key: %v", err)
	}
}
