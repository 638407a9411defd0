//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// PID 1 restarts a copy at once, up to five times in ten seconds. After that the unit ends, and the agent restarts the
// copy with back-off.
const (
	restartBurst    = 5
	restartInterval = 10 * time.Second
)

// The stop signal and stop timeout of a unit whose app declares none. systemd uses them when the host shuts down. Stopping a
// copy with a different signal or a longer grace period requires a drop-in and a daemon-reload.
const (
	unitStopSignal = syscall.SIGTERM
	unitStopTime   = workload.ShutdownGrace
)

// property is one property of a transient unit, in the form that D-Bus calls take.
type property struct {
	Name  string
	Value dbus.Variant
}

func prop(name string, v any) property { return property{name, dbus.MakeVariant(v)} }

// execStart is one command of ExecStart=, in the form that D-Bus calls take.
type execStart struct {
	Path    string
	Argv    []string
	MayFail bool // ignore a failure
}

type envFile struct {
	Path     string
	Optional bool
}

// exitStatusSet is a set of exit statuses and signals, as in RestartPreventExitStatus=.
type exitStatusSet struct {
	Statuses []int32
	Signals  []int32
}

// preparedStart caches the setup work for a Spec, such as the program's path and the unit properties, so that restarts can
// reuse it.
type preparedStart struct {
	spec  workload.Spec
	path  string // path of the program to execute
	dir   string
	user  accounts.User // zero for a private user
	login program.Login
	props []property
	unset []string // environment variables to unset, which PID 1 would otherwise add

	arguments []string // environment variables that carry the secrets used in the command's arguments

	fileCaps  program.Capabilities // the file capabilities that the programs may gain
	hasKeeper bool                 // a keeper runs in the unit, which holds for a singleton, and not for its commands

	image *imageCommand // nil if the copy runs no image
}

// prepare makes the directories and the unit properties that all starts of spec share.
func (d *Driver) prepare(ctx context.Context, spec workload.Spec) (*preparedStart, error) {
	if len(spec.Command) == 0 && spec.Container == nil {
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New("the command is empty")}
	}
	spec.Command, spec.Env, spec.Volumes = slices.Clone(spec.Command), maps.Clone(spec.Env), slices.Clone(spec.Volumes)
	spec.Binds = slices.Clone(spec.Binds)
	p, err := d.prepareCommand(ctx, spec, spec.Command, spec.Lease != nil)
	if err != nil {
		return nil, err
	}

	if p.image != nil {
		if p.image.argv = p.image.plan.Argv; spec.Streams != nil {
			p.image.terminal = spec.Streams.Terminal
		}
		if err := errors.Join(d.dirs.relocateCopyDir(spec.ID), d.dirs.containers.Prepare(p.image.plan)); err != nil {
			return nil, container.WrapStartError(spec.ID, err)
		}
	} else if err := d.dirs.makeCopyDir(spec); err != nil {
		return nil, fmt.Errorf("prepare directory of %s: %w", spec.ID, err)
	} else if err := program.ChownNewBindDirs(spec, p.user); err != nil {
		return nil, &workload.StartError{ID: spec.ID, Err: err}
	}

	p.props = append(p.props, stopProps(spec.Settings)...)
	if !spec.Once { // not for a job, which must fail if the OOM killer takes any of its processes
		p.props = append(p.props, prop("OOMPolicy", "continue"))
	}
	p.props = append(p.props, limitProps(spec)...)
	p.props = append(p.props, runtimeDirProps(spec.Settings)...)
	p.props = append(p.props, restartProps(spec)...)
	p.props = append(p.props, unitRetentionProps(spec.Once)...)
	// This copy is allowed to exit successfully. RemainAfterExit= keeps systemd from restarting it in that case; failures
	// still cause a restart.
	if spec.MayEnd {
		p.props = append(p.props, prop("RemainAfterExit", true))
	}
	return p, nil
}

// prepareCommand prepares the parts that a copy and its checks have in common.
func (d *Driver) prepareCommand(ctx context.Context, spec workload.Spec, argv []string, hasKeeper bool) (*preparedStart, error) {
	if spec.Container != nil {
		return prepareImage(d, spec, argv)
	}

	copyDir := d.dirs.copyDir(spec.ID)
	if err := program.CheckVolumes(spec, d.cfg.Dir, true); err != nil {
		return nil, &workload.StartError{ID: spec.ID, Err: err}
	}
	p := &preparedStart{spec: spec, dir: program.WorkDir(spec, copyDir), hasKeeper: hasKeeper}
	var err error
	if p.path, err = program.FindExecutable(spec, argv[0], copyDir); err != nil {
		return nil, &workload.StartError{ID: spec.ID, Err: err}
	}
	if p.user, err = program.LookupUser(ctx, spec); err != nil {
		return nil, err
	}
	p.login = program.LoginOf(p.user, spec.ID, copyDir)
	if p.fileCaps, err = program.AllowFileCapabilities(spec, argv, copyDir); err != nil {
		return nil, err
	}

	env := spec.WithSecretEnviron(d.environ(spec, p.login, 0))
	if _, err := encodeEnv(env); err != nil {
		return nil, &workload.StartError{ID: spec.ID, Err: err}
	}
	path, argv, err := wrapToRestoreEnvNames(env, p.path, argv)
	if err != nil {
		return nil, &workload.StartError{ID: spec.ID, Err: err}
	}
	manager, err := d.bus.environment(ctx)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	p.unset, p.arguments = variablesToUnset(env, manager), secretArgumentEnv(spec, argv)

	p.props = append([]property{
		prop("Slice", copySlice),
		prop("Type", "exec"), // the start job succeeds only once the program's exec has succeeded
		prop("ExecStart", []execStart{execStartFor(path, argv, spec)}),
		prop("WorkingDirectory", p.dir),
		prop("StateDirectory", []string{d.dirs.stateDirectoryName(spec.ID)}),
		prop("StateDirectoryMode", uint32(0o700)),
		prop("UnsetEnvironment", p.unset),
		prop("KillMode", "control-group"),
		prop("IgnoreSIGPIPE", false),
	}, userProps(spec, p.fileCaps)...)
	p.props = append(p.props, settingsProps(spec.Settings)...)
	p.props = append(p.props, volumeProps(spec, copyDir)...)
	if p.props, err = d.addSandbox(ctx, p, path, argv); err != nil {
		return nil, err
	}
	return p, nil
}

// bindPath is one bind mount of BindPaths=, in the form that D-Bus calls take.
type bindPath struct {
	Source, Path string
	Optional     bool
	Flags        uint64
}

// volumeProps returns the bind mounts of a copy's volumes. PID 1 gives the unit a
// mount namespace for that.
func volumeProps(spec workload.Spec, copyDir string) []property {
	if len(spec.Volumes) == 0 {
		return nil
	}
	var binds []bindPath
	for _, v := range spec.Volumes {
		binds = append(binds, bindPath{Source: filepath.Join(copyDir, workload.VolumesDir, v.Name), Path: v.Path, Flags: unix.MS_REC})
	}
	return []property{prop("BindPaths", binds)}
}

// userProps returns the properties that set a copy's user and drop its privileges. NoNewPrivileges= would withhold
// the file capabilities that the copy may gain.
func userProps(spec workload.Spec, fileCaps program.Capabilities) []property {
	caps := capabilities(spec.Settings)
	confined := []property{prop("NoNewPrivileges", fileCaps == 0), prop("CapabilityBoundingSet", caps|uint64(fileCaps))}
	if caps != 0 {
		confined = append(confined, prop("AmbientCapabilities", caps))
	}
	switch spec.User {
	case "":
		// Set PrivateTmp= explicitly, so that health checks can share the copy's /tmp. Without it, systemd 257 and later
		// give every process a separate /tmp.
		return append(confined, prop("DynamicUser", true), prop("User", program.PrivateUser(spec.ID.App)), prop("PrivateTmp", true))
	case "root", "0":
		return []property{prop("User", "root")}
	}
	return append(confined, prop("User", spec.User))
}

// limitProps returns the unit properties for a copy's CPU and memory limits. They take effect only if the host has the
// cgroup controllers.
func limitProps(spec workload.Spec) (props []property) {
	if spec.CPU > 0 {
		props = append(props, prop("CPUQuotaPerSecUSec", cpuQuotaUSec(spec)))
	}
	if spec.Memory > 0 {
		props = append(props, prop("MemoryMax", uint64(spec.Memory)), prop("MemorySwapMax", uint64(0)))
	}
	return props
}

func restartProps(spec workload.Spec) []property {
	if !spec.SelfHeal {
		return []property{prop("Restart", restartNo)}
	}
	var setup exitStatusSet // no restart after these statuses, because a failed setup would fail again
	for s := int32(firstSetupStatus); s <= lastSetupStatus; s++ {
		setup.Statuses = append(setup.Statuses, s)
	}
	return []property{
		prop("Restart", restartAlways),
		prop("RestartUSec", uint64(0)),
		prop("RestartPreventExitStatus", setup),
		prop("StartLimitIntervalUSec", usec(restartInterval)),
		prop("StartLimitBurst", uint32(restartBurst)),
	}
}

// unitRetentionProps returns the properties that decide how long an ended unit stays loaded.
// Normally PID 1 unloads it at once. The unit of a run-once copy or a check stays
// until the agent has read its exit.
func unitRetentionProps(keep bool) []property {
	if keep {
		return []property{prop("CollectMode", "inactive"), prop("RemainAfterExit", true)}
	}
	return []property{prop("CollectMode", "inactive-or-failed")}
}

func usec(t time.Duration) uint64 { return uint64(t / time.Microsecond) }

// localLogin returns the login of a copy without waiting for a directory server. It is zero for a user of a directory, whose
// variables PID 1 then sets itself.
func (d dirs) localLogin(spec workload.Spec) program.Login {
	if spec.User == "" {
		return program.LoginOf(accounts.User{}, spec.ID, d.copyDir(spec.ID))
	}
	u, _ := accounts.LookupLocal(spec.User)
	return program.Login{Name: u.Name, Home: u.Home}
}

func (d *Driver) environ(spec workload.Spec, login program.Login, n int) []string {
	if spec.Container != nil {
		return launcherEnviron(n)
	}
	return login.AddTo(spec).Environ(d.cfg.Host, n, d.StateDir(spec.ID))
}
