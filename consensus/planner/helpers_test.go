package planner

import (
	"slices"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// acts returns the commands of a decision, except those that forget stopped copies.
func acts(d Decision) []Command {
	return slices.DeleteFunc(slices.Clone(d.Commands), func(c Command) bool { return c.Sweep != nil })
}

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

var tenIn10m = Rebalance{Moves: 10, Window: 10 * intent.Minute}
