package copies

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// copyAssignment is the assignment of one copy, prepared for its runner: placeholders are filled and the policy is parsed. It is
// immutable.
type copyAssignment struct {
	id              workload.CopyID
	target          workload.DesiredState
	spec            workload.Spec // spec for the driver; its Package is filled in later
	app             intent.App    // the app's declaration as assigned, with placeholders unfilled
	before, command []string      // run.before and run.command, filled; setPackage joins them in spec.Command
	ports           map[string]int
	checks          []intent.Check
	smokeChecks     []intent.Check
	smokeID         uint64 // each new value requests one run of the smoke checks; 0 requests none
	invalidErr      error  // why the assignment is invalid; nil: it is valid
	unfilledReason  string // why a placeholder for an address or secret cannot be filled yet; empty if all are
	secretLost      bool   // the mesh cannot provide a secret

	stoppedOnRequest bool   // the leader has recorded a request to stop the copy
	stoppedBy        string // the reflex that has stopped the copy, if nothing else keeps it stopped
	stoppedLocally   bool   // a user has stopped the copy on this host

	contents map[string]workload.Secret // contents of the app's files, by file key; they may hold secrets
	seeds    []volumeSeed

	data      state.Data
	borrowed  []state.Borrowed
	guard     state.DataGuard
	created   uint64 // Raft index at which the copy's app was declared
	singleton bool   // the copy runs only under a lease
}

// newCopyAssignment converts the leader's assignment to the form that a runner uses. If the assignment is invalid, the error is
// stored in the result, and later appears in the copy's status.
func newCopyAssignment(cfg *Config, a state.Assignment) copyAssignment {
	p, app := a.Placement, a.Spec
	assigned := copyAssignment{
		id:      workload.CopyID{App: p.App, N: p.N},
		app:     app,
		ports:   p.Ports,
		smokeID: a.Smoke,
		seeds:   volumeSeedsOf(a),

		data: a.Data, borrowed: a.Borrowed, guard: a.Guard, created: a.Created, singleton: app.Singleton,
	}

	policy, err := workload.PolicyOf(app)
	if err != nil {
		assigned.invalidErr = err
		app.Stop = intent.Stop{} // Only the app's stop settings can make PolicyOf fail, so try again with the default ones.
		policy, _ = workload.PolicyOf(app)
	}
	policy.Stable = cfg.Stable
	assigned.target = workload.DesiredState{Version: p.Version, Generation: p.Generation, Policy: policy, Continues: workload.ReloadPolicy(p.Reload)}
	if app.RunsOnce() {
		assigned.target.Ended = (*workload.RunEnd)(p.Ended)
	}
	if assigned.stoppedOnRequest = p.Stopped; p.Stopped {
		assigned.target.Stopped, assigned.stoppedBy = "stopped on request", a.StoppedBy
	}

	assigned.spec = workload.Spec{
		ID: assigned.id, Version: p.Version, Generation: p.Generation,
		User: app.Run.User, Dir: app.Run.Dir, Volumes: driverMountedVolumes(app),
		CPU: spec.MaxCPU(app.Resources), Memory: int64(spec.MaxMemory(app.Resources)),
		Settings: workload.Settings{Umask: app.Run.Umask, OpenFiles: app.Run.OpenFiles, LowPorts: hasPrivilegedPort(app)},
		SelfHeal: !app.Singleton && !policy.Once && !policy.Never,
		MayEnd:   policy.MayEnd && !policy.Never,
		Once:     policy.Once || policy.Never,
	}
	assigned.spec.Settings.WaitFor, assigned.spec.Settings.Stop = workload.JoinWaitFor(app.WaitFor), workload.StopSettingsOf(app)
	if app.HasPeers() && app.KeepsData() {
		assigned.spec.Empty = string(a.WhyVolumesAreEmpty())
	}
	if run := app.Run; run.Image != "" || assigned.id.IsRestoreTest() {
		assigned.spec.Container = &workload.Container{
			Capabilities: run.Capabilities, Devices: run.Devices, Privileged: run.Privileged, PID: run.PID, Volatile: assigned.startsFreshEachRun(),
			Network: run.Network, ExtraHosts: run.ExtraHosts, Init: run.Init, Seccomp: run.Seccomp,
			Tmpfs: run.Tmpfs, ShmSize: int64(run.ShmSize), Sysctls: run.Sysctls, ReadOnly: run.ReadOnly,
			DropCapabilities: run.DropCapabilities, NoNewPrivileges: run.NoNewPrivileges, Groups: run.Groups, Ulimits: run.Ulimits,
		}
	} else {
		assigned.spec.Sandbox = app.Sandbox
	}
	return assigned.withPlaceholdersFilled(cfg)
}

// withPlaceholdersFilled returns the assignment with its ${...} placeholders expanded. A placeholder may need another app's
// address or a secret that has not arrived yet. The result then has an unfilledReason, and the caller must try again later.
func (a copyAssignment) withPlaceholdersFilled(cfg *Config) copyAssignment {
	a.unfilledReason, a.checks, a.smokeChecks = "", nil, nil
	f := placeholderFiller{cfg: cfg, assignment: &a}
	a.before, a.command, a.spec.Env = f.fillAll(a.app.Run.Before), f.fillAll(a.app.Run.Command), f.fillEnv(a.app.Run.Env)
	a.setPackage(a.spec.Package)
	a.spec.Settings.RuntimeDir = f.fill(a.app.Run.RuntimeDir)
	if a.spec.Container != nil {
		a.spec.Container = new(*a.spec.Container) // clone before changing it: the caller's value points to the same struct
		a.spec.Container.Args = f.fillAll(a.app.Run.Args)
		a.spec.Container.Hostname = f.fill(a.app.Run.Hostname)
		if a.app.Run.Hostname == "" && !a.app.Run.HostNetwork() {
			a.spec.Container.Hostname = a.id.App + "-" + strconv.Itoa(a.id.N)
		}
	}

	f.fillSecrets()
	f.fillFiles()

	for _, c := range workload.Probes(a.app) {
		c.Path, c.Port, c.Command = f.fill(c.Path), f.fill(c.Port), f.fillAll(c.Command)
		if c.Headers != nil {
			c.Headers = f.fillValues(c.Headers)
		}
		a.checks = append(a.checks, c)
	}
	for _, c := range a.app.Checks {
		if c.Type == intent.CheckSmoke {
			c.Command = f.fillAll(c.Command)
			a.smokeChecks = append(a.smokeChecks, c)
		}
	}
	a.invalidErr = cmp.Or(a.invalidErr, f.err)
	return a
}

// checkControlsRouting reports whether the check with this index selects the copies that receive a port's traffic.
func (a copyAssignment) checkControlsRouting(checkIndex int) bool {
	return checkIndex < len(a.checks) && a.checks[checkIndex].Selects != ""
}

// driverMountedVolumes returns the volumes that the driver must mount. It skips volumes without a mount path, whose data
// lives in the copy's default state directory. It also skips those that volumeBinds handles.
func driverMountedVolumes(app intent.App) (out []workload.Volume) {
	for _, name := range slices.Sorted(maps.Keys(app.Volumes)) {
		if path := app.Volumes[name].Path; path != "" && !needsBindMount(app.Volumes[name]) {
			out = append(out, workload.Volume{Name: name, Path: path})
		}
	}
	return out
}

// hasPrivilegedPort reports whether the app declares a port that takes a privilege to bind.
func hasPrivilegedPort(app intent.App) bool {
	for _, p := range app.Ports {
		if p.Static > 0 && p.Static < state.FirstUnprivilegedPort {
			return true
		}
	}
	return false
}

// placeholderFiller expands the ${...} placeholders in one copy's assignment, and remembers the first error.
type placeholderFiller struct {
	cfg        *Config
	assignment *copyAssignment
	err        error
}

func (f *placeholderFiller) fill(s string) string {
	out, err := syntax.Expand(s, f.lookup)
	if err != nil && f.err == nil {
		f.err = err
	}
	return out
}

func (f *placeholderFiller) fillAll(in []string) []string {
	out := make([]string, len(in))
	for i, s := range in {
		out[i] = f.fill(s)
	}
	return out
}

// shadowedPortEnvPrefix resolves a clash between a generated variable such as PORT_HTTP and one that the app declares. The generated
// one is renamed to GANGLION_PORT_HTTP. The driver saves it, so the port number is not lost, but the copy sees only the
// app's own variable.
const shadowedPortEnvPrefix = "GANGLION_"

// fillEnv fills the declared environment, and adds a PORT_<NAME> variable for each port.
func (f *placeholderFiller) fillEnv(env map[string]string) map[string]string {
	out := f.fillValues(env)
	for name, port := range f.assignment.ports {
		variable := syntax.PortEnv(name)
		if _, declared := env[variable]; declared && f.assignment.app.Run.Image != "" {
			variable = shadowedPortEnvPrefix + variable
		}
		out[variable] = strconv.Itoa(port)
	}
	return out
}

// fillValues fills the values of a map, in the order of their keys, so that the first error is
// always the same.
func (f *placeholderFiller) fillValues(in map[string]string) map[string]string {
	out := make(map[string]string, len(in))
	for _, name := range slices.Sorted(maps.Keys(in)) {
		out[name] = f.fill(in[name])
	}
	return out
}

func (f *placeholderFiller) lookup(name string) (string, error) {
	switch name {
	case syntax.PlaceholderCopy:
		return strconv.Itoa(f.assignment.id.Number()), nil
	case syntax.PlaceholderHostName:
		return f.cfg.Host, nil
	case syntax.PlaceholderHostAddr:
		if f.assignment.id.IsRestoreTest() {
			return "127.0.0.1", nil
		}
		return f.cfg.HostAddr(), nil
	case syntax.PlaceholderFilesDir:
		return f.cfg.appFilesDir(f.assignment.id).DirectAccessDir(), nil
	case syntax.PlaceholderStateDir:
		if d, ok := f.cfg.Driver.(workload.StateDirs); ok {
			return d.StateDir(f.assignment.id), nil
		}
	}

	if secret, ok := syntax.ParseSecretValue(name); ok {
		return f.secretValueMarker(secret)
	}
	if secret, ok := strings.CutPrefix(name, syntax.SecretPlaceholder); ok {
		dir, err := f.secretsDir()
		return dir + "/" + secret, err
	}
	if ref, part, ok := syntax.ParseReference(name); ok {
		return f.lookupReference(ref.For(f.assignment.id.ParentCopy().N), part), nil
	}
	if port, ok := f.assignment.ports[strings.TrimPrefix(name, syntax.PortPlaceholder)]; ok && strings.HasPrefix(name, syntax.PortPlaceholder) {
		return strconv.Itoa(port), nil
	}
	return "", fmt.Errorf("this copy has no %s", name)
}

func (f *placeholderFiller) lookupReference(ref syntax.Reference, part string) string {
	addr, ok := f.cfg.Services.Addr(ref)
	if f.assignment.id.IsRestoreTest() { // a scratch copy reaches no other app, so it waits for no address
		addr, ok = netip.MustParseAddrPort("127.0.0.1:9"), true
	}
	switch {
	case !ok:
		hint := "ganglion services on its host"
		if err := f.cfg.Services.Fault(); errors.Is(err, workload.ErrNoHelpers) {
			hint = err.Error()
		}
		f.assignment.unfilledReason = cmp.Or(f.assignment.unfilledReason, fmt.Sprintf("waits for the address of %v (%s)", ref, hint))
		return ""
	case part == syntax.PartHost:
		return addr.Addr().String()
	case part == syntax.PartPort:
		return strconv.Itoa(int(addr.Port()))
	}
	return addr.String()
}
