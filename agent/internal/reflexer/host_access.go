package reflexer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
)

// rootOfPID1 shows the paths that the agent's sandbox hides, such as /usr/lib/modules.
const rootOfPID1 = "/proc/1/root"

// hostAccess gives users' commands and senses the host's own view, which the sandbox of the agent's systemd unit changes.
// Without systemd or root, they share the agent's view.
type hostAccess struct {
	hookTag string
	helper  []string     // command line of hook.RunHelper; nil if commands are children of the agent
	senses  *hook.Runner // runs the commands of all senses; nil if helper is
	root    string       // where the agent finds the host's "/"; empty for its own root
}

func newHostAccess(cfg *Config) hostAccess {
	h := hostAccess{hookTag: hookProcessTag(cfg.DataDir)}
	if systemd.Available() != nil {
		return h
	}
	if h.helper = cfg.HookHelper; h.helper != nil {
		h.senses = systemd.NewHookRunner(h.helper, "ganglion commands of senses", true)
	}
	if _, err := os.Stat(rootOfPID1); err == nil {
		h.root = rootOfPID1
	}
	return h
}

// runSenseCommand runs the command of a sense. All senses share one unit, because a unit costs more than most commands.
func (h hostAccess) runSenseCommand(ctx context.Context, c hook.Command) hook.Result {
	c.Name = h.hookTag
	if h.helper == nil {
		return hook.Execute(ctx, c)
	}
	return h.senses.Run(ctx, c)
}

// runActionCommand runs the command of a rule. It gets a unit of its own, so that no fault of a sense interrupts a repair.
func (h hostAccess) runActionCommand(ctx context.Context, rule string, c hook.Command) hook.Result {
	c.Name = h.hookTag
	if h.helper == nil {
		return hook.Execute(ctx, c)
	}
	runner := systemd.NewHookRunner(h.helper, "ganglion command of reflex "+rule, false)
	defer runner.Close()
	return runner.Run(ctx, c)
}

// closeSenseRunner ends the unit of the senses.
func (h hostAccess) closeSenseRunner() {
	if h.senses != nil {
		h.senses.Close()
	}
}

// hookProcessTag returns the name that marks this agent's hook processes. It is derived from the data directory, so no
// other agent uses it.
func hookProcessTag(dataDir string) string {
	sum := sha256.Sum256([]byte(dataDir))
	return hex.EncodeToString(sum[:6])
}
