package state_test

import (
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// ends is the command that records how the app's rollout ended.
func (w *world) ends(name string, outcome Outcome) Command {
	w.T.Helper()
	r := w.App(name).Rollout
	r.Outcome = outcome
	return Command{SetRollout: &SetRollout{App: name, Rollout: r}}
}

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

var tenIn10m = Rebalance{Moves: 10, Window: 10 * intent.Minute}

// world gives the tests of each topic a place for their own steps.
type world struct{ *World }

func newWorld(t testing.TB) *world { return &world{NewWorld(t)} }
