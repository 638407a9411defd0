package agent

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// A later era is newer at any index and term, because a restore or a recovery may reset both.
// Within an era neither may fall.
func TestRestoredStateIsNewerRegardlessOfIndex(t *testing.T) {
	at := func(era, term, index uint64) state.HostAssignments {
		return state.HostAssignments{Era: era, Term: term, Index: index}
	}
	for _, c := range []struct {
		a, b  state.HostAssignments
		older bool // a than b
	}{
		{at(2, 1, 5), at(1, 9, 500), false},
		{at(1, 9, 500), at(2, 1, 5), true},
		{at(1, 3, 9), at(1, 3, 9), false},
		{at(1, 3, 8), at(1, 3, 9), true},
		{at(1, 2, 9), at(1, 3, 9), true},
		{at(1, 4, 8), at(1, 3, 9), true},
		{at(1, 4, 9), at(1, 3, 9), false},
	} {
		if got := areAssignmentsOlder(c.a, c.b); got != c.older {
			t.Errorf("%+v older than %+v: %t", c.a, c.b, got)
		}
	}
}
