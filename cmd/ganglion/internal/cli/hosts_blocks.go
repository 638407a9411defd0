package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func deleteHostBlock(ctx context.Context, c *cli, name string, yes, detach bool, timeout time.Duration) error {
	if err := intent.CheckHostBlock(name); err != nil {
		return usagef("delete host block: %v", err)
	}
	if err := c.confirm(yes, "delete host/"+name, fmt.Sprintf("Remove the block host %q? Its hosts stay in the mesh, without its keys.", name)); err != nil {
		return err
	}
	err := c.mesh().DeleteHostBlock(ctx, name)
	if err == nil && !detach {
		err = c.mesh().AwaitHostBlocks(ctx, timeout)
	}
	if err == nil {
		fmt.Fprintf(c.out, "host/%s: deleted\n", name)
	}
	return err
}

// printHostBlockStatus prints a line if a host has not yet applied its centrally declared settings. Wide output also lists
// which settings are declared centrally, and which come from the host's agent.hcl.
func printHostBlockStatus(c *cli, h api.Host, wide bool) {
	s := h.Settings
	if s != nil && s.Waits != "" {
		fmt.Fprintf(c.out, "%s has yet to take its host blocks: %s.\n", h.Name, textfile.OneLine(s.Waits))
	}
	if s != nil && wide {
		keys := func(list []string) string { return orElse(textfile.OneLine(strings.Join(list, ", ")), "nothing") }
		fmt.Fprintf(c.out, "%s has from host blocks: %s; from agent.hcl: %s.\n", h.Name, keys(s.Declared), keys(s.Own))
	}
}
