package reflexer

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// leaderlessAllowlist is the host setting local_repairs. It lists the commands that rules may run, and the systemd units that they
// may act on, without asking the leader.
type leaderlessAllowlist []string

// CheckLocalRepairsSetting validates the setting local_repairs, the list of commands and systemd units that rules may use without asking
// the leader.
func CheckLocalRepairsSetting(commandsAndUnits []string) error {
	return hostconfig.WrapErrorWithKey("local_repairs", hostconfig.CheckRepairAllowlist(commandsAndUnits))
}

// allowsAction reports whether an action on a target is listed in local_repairs.
func (l leaderlessAllowlist) allowsAction(action intent.Action, target reflexes.Target) bool {
	if action.Op == "run" {
		return l.allowsCommand(action)
	}
	return target.Scope == reflexes.ScopeUnit && slices.Contains(l, target.Name)
}

func (l leaderlessAllowlist) allowsCommand(run intent.Action) bool {
	if len(l) == 0 {
		return false
	}
	command, err := run.Hook()
	return err == nil && hostconfig.IsCommandAllowed(l, command.Argv)
}
