package reflexer

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// localRepairs are the command lines and units in this host's local_repairs. An action on one of them
// needs no leader.
type localRepairs []string

// CheckRepairs validates local_repairs.
func CheckRepairs(repairs []string) error {
	return hostconfig.Named("local_repairs", hostconfig.CheckRepairs(repairs))
}

// cover reports whether an action on a target is a local repair.
func (l localRepairs) cover(do intent.Action, on reflexes.Target) bool {
	if do.Op == "run" {
		return l.coverCommand(do)
	}
	return on.Scope == reflexes.ScopeUnit && slices.Contains(l, on.Name)
}

func (l localRepairs) coverCommand(run intent.Action) bool {
	if len(l) == 0 {
		return false
	}
	command, err := run.Hook()
	return err == nil && hostconfig.RepairsCommand(l, command.Argv)
}
