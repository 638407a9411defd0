//go:build linux

package process

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Attach implements workload.Attacher. The command runs as a health check does, but with its own resource limits, which
// equal the copy's.
func (d *Driver) Attach(ctx context.Context, spec workload.Spec, c workload.Command) (workload.Exit, error) {
	p, err := d.prepareCheck(ctx, spec, c.Argv)
	if err != nil {
		return workload.Exit{}, err
	}
	defer p.cg.Remove()
	if c.Term != "" {
		p.env = append(slices.DeleteFunc(p.env, func(kv string) bool { return strings.HasPrefix(kv, "TERM=") }), "TERM="+c.Term)
	}

	name := d.newCheckCgroupName(spec.ID)
	p.v1ProcsFiles, err = d.cg.applyLimits(name, p.cg, spec.CPU, spec.Memory)
	defer d.cg.removeV1Groups(name)
	if err != nil {
		d.log.Warn("limits of a command beside a copy are not enforced", "copy", spec.ID.String(), "error", err)
	}

	if err := p.chownTerminal(c.Terminal); err != nil {
		return workload.Exit{}, err
	}
	p.spec.Streams = &c
	h, err := d.startCheck(ctx, p, p.procAttr)
	if err != nil {
		return workload.Exit{}, err
	}
	if err := program.MoveToV1Cgroups(p.v1ProcsFiles, h.inst.Pid, p.cg); err != nil {
		d.log.Warn("limits of a command beside a copy are not enforced", "copy", spec.ID.String(), "error", err)
	}
	return h.awaitCommand(ctx)
}

// chownTerminal makes the copy's user the owner of the terminal at path, so that the command can open it by name. An
// empty path means no terminal.
func (p *preparedStart) chownTerminal(path string) error {
	p.terminal = path
	if uid := p.user.owner().UID; path != "" && uid >= 0 {
		if err := os.Chown(path, uid, -1); err != nil {
			return fmt.Errorf("run a command in %s: %w", p.spec.ID, err)
		}
	}
	return nil
}
