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
	helper  []string // command line of hook.RunHelper; nil if commands are children of the agent
	root    string   // where the agent finds the host's "/"; empty for its own root
}

func newHostAccess(cfg *Config) hostAccess {
	h := hostAccess{hookTag: hookProcessTag(cfg.DataDir)}
	if systemd.Available() != nil {
		return h
	}
	h.helper = cfg.HookHelper
	if _, err := os.Stat(rootOfPID1); err == nil {
		h.root = rootOfPID1
	}
	return h
}

// runCommand runs the command of a rule or a sense. owner names that rule or sense in the description of the systemd unit.
func (h hostAccess) runCommand(ctx context.Context, owner string, c hook.Command) hook.Result {
	c.Name = h.hookTag
	if h.helper == nil {
		return hook.Execute(ctx, c)
	}
	return systemd.RunHook(ctx, h.helper, "ganglion command of "+owner, c)
}

// hookProcessTag returns the name that marks this agent's hook processes. It is derived from the data directory, so no
// other agent uses it.
func hookProcessTag(dataDir string) string {
	sum := sha256.Sum256([]byte(dataDir))
	return hex.EncodeToString(sum[:6])
}
