//go:build linux

package systemd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// launcherType is the systemd Type= of units whose first process is a container launcher. No other unit of the driver has
// this type.
const launcherType = "notify"

// launcherTaskFilePath returns the path of the file that a unit's container launcher reads its task from. The file has the
// environment, secrets included.
func launcherTaskFilePath(unit string) string { return filepath.Join(secretEnvDir, unit+".launch") }

// prepareImage prepares a unit that runs a container, or a command inside one. The unit runs as root without systemd's
// sandboxing, because its first process is a ganglion helper that mounts the image and then drops privileges.
func prepareImage(d *Driver, spec workload.Spec, argv []string) (*preparedStart, error) {
	if len(d.cfg.Launcher) == 0 {
		return nil, &workload.StartError{ID: spec.ID, Err: fmt.Errorf("an image needs a launcher: %w", workload.ErrNoHelpers)}
	}

	at := container.CopyDirs{Own: d.dirs.copyDir(spec.ID), State: d.StateDir(spec.ID)}
	if dir, err := d.secrets.Dir(spec.ID); err == nil && len(spec.Secrets) > 0 {
		at.Secrets = dir
	}
	plan, err := d.dirs.containers.NewPlan(spec, at)
	if err != nil {
		return nil, err
	}

	killMode := "control-group"
	if plan.OwnPID && !plan.Init { // the container's PID 1 stops its other processes in its own order
		killMode = "mixed"
	}
	return &preparedStart{spec: spec, image: &imageCommand{plan: plan, argv: argv, launcher: d.cfg.Launcher}, props: []property{
		prop("Slice", copySlice), prop("Type", launcherType), prop("NotifyAccess", "all"), prop("KillMode", killMode),
		prop("IgnoreSIGPIPE", false),
		prop("ReadOnlyPaths", d.cfg.Launcher[:1]), // protects the ganglion binary, which an image can reach through /proc/self/exe
		prop("LimitNOFILESoft", uint64(imageOpenFiles)), prop("LimitNOFILE", uint64(imageOpenFiles)),
	}}, nil
}

// imageOpenFiles is the default limit of open files, as in the agent's unit. Images expect more
// than systemd's soft limit of 1024.
const imageOpenFiles = 65536

// imageCommand has the extra parts of a prepared start if the copy runs a container image.
type imageCommand struct {
	plan     *container.Plan
	argv     []string
	launcher []string
	terminal string
}

// environ returns the environment of the command, without GANGLION_START.
func (c *imageCommand) environ(d *Driver, spec workload.Spec) []string {
	env := spec.WithSecretEnviron(c.plan.WithEnv(spec).Environ(d.cfg.Host, 0, d.StateDir(spec.ID)))
	return slices.DeleteFunc(env, func(kv string) bool { return strings.HasPrefix(kv, "GANGLION_START=") })
}

// launcherEnviron returns the environment of a container launcher. It has no variables of the image, because the
// launcher runs as root.
func launcherEnviron(startNumber int) []string {
	return []string{"GANGLION_START=" + strconv.Itoa(startNumber)}
}

// writeUnitFiles writes the files that a new unit reads, and returns the properties that name them. For a command that
// enters a running copy's container, the last argument is that copy's instance; for the copy's own unit it is zero.
func (p *preparedStart) writeUnitFiles(d *Driver, unit string, startNumber int, containerToEnter workload.Instance) ([]property, error) {
	c := p.image
	if c == nil {
		env, err := d.dirs.writeEnvFiles(unit, d.environ(p.spec, p.login, startNumber), append(p.spec.SecretEnviron(), p.arguments...))
		return []property{env}, err
	}

	env, err := d.dirs.writeEnvFiles(unit, launcherEnviron(startNumber), nil)
	if err == nil {
		err = errors.Join(program.CreateMountPointDir(filepath.Dir(secretEnvDir)), os.MkdirAll(secretEnvDir, 0o700))
	}
	if err == nil {
		l := container.Launch{
			Plan: c.plan, Argv: p.spec.ExpandSecretsInArgs(c.argv), Env: c.environ(d, p.spec),
			Terminal: c.terminal, Pid: containerToEnter.Pid, StartTime: containerToEnter.StartTime,
		}
		err = l.Write(launcherTaskFilePath(unit))
	}
	argv := append(slices.Clone(c.launcher), launcherTaskFilePath(unit))
	return []property{env, prop("ExecStart", []execStart{execStartFor(argv[0], argv, workload.Spec{})})}, err
}

// launcherError returns why the container launcher of a unit has failed, or nil.
func (p *preparedStart) launcherError(unit string) error {
	if p.image == nil {
		return nil
	}
	if err := container.ReadLaunchError(launcherTaskFilePath(unit)); err != nil {
		return container.WrapStartError(p.spec.ID, err)
	}
	return nil
}

// SetNeighbours sets the provider of the entries for each container's /etc/hosts file. See container.Host.SetNeighbours.
func (d *Driver) SetNeighbours(source container.HostsEntriesFunc) {
	d.dirs.containers.SetNeighbours(source)
}
