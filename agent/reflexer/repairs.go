package reflexer

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// localRepairs is the host setting local_repairs. It lists the commands that rules may run, and the systemd units that they
// may act on, without asking the leader.
type localRepairs []string

// CheckRepairs validates the setting local_repairs, the list of commands and systemd units that rules may use without asking
// the leader.
func CheckRepairs(repairs []string) error {
	return hostconfig.Named("local_repairs", hostconfig.CheckRepairs(repairs))
}

// includesAction reports whether an action on a target is listed in local_repairs.
func (l localRepairs) includesAction(do intent.Action, on reflexes.Target) bool {
	if do.Op == "run" {
		return l.includesCommand(do)
	}
	return on.Scope == reflexes.ScopeUnit && slices.Contains(l, on.Name)
}

func (l localRepairs) includesCommand(run intent.Action) bool {
	if len(l) == 0 {
		return false
	}
	command, err := run.Hook()
	return err == nil && hostconfig.RepairsCommand(l, command.Argv)
}
