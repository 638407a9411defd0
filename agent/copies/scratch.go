package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/dump"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

const (
	scratchPoll = 500 * time.Millisecond // delay between two attempts at a scratch copy's health check
	// scratchSlowdown is the factor by which a scratch copy, at its low priority, may take longer than a normal copy to pass
	// its checks.
	scratchSlowdown = 3
	// scratchCommandTimeout bounds the command of intent.Verify.
	scratchCommandTimeout = time.Hour
	// firstScratchPort is the first number for a scratch copy's dynamic ports. No port is in use, because the copy has its
	// own network.
	firstScratchPort = 20000
)

// Scratch is a request to test a backup: an isolated, temporary copy of the app (the scratch copy) runs on the restored data
// in its directory.
type Scratch struct {
	Assignment topology.Assignment // assignment of the real copy whose backup is tested
	Command    []string            // verification command, run after the checks pass; may be nil
	NoRoot     bool                // the mesh has image_root=off

	// HostImage and HostBinds are the image and the mounts that let an app without an image run in a container; see
	// container.WriteHostImage.
	HostImage string
	HostBinds []workload.Bind

	Restored func() // called when the copy has all its data, and has passed its checks
}

// scratchCopyConfig holds what the start of a scratch copy needs: the request, and the package of an app without an image.
type scratchCopyConfig struct {
	Scratch
	packageDir string // package directory of an app that has no container image
}

// RunScratch starts a scratch copy as a container with only a loopback network. It lets the copy load its dump, and runs its
// checks and the command. It returns when the copy has ended. The copy appears in no report.
func (m *Manager) RunScratch(ctx context.Context, req Scratch) error {
	r, err := m.claimScratchCopy(ctx, req)
	if err != nil {
		return err
	}
	defer m.releaseScratchCopy(r.id)

	var outputEnd outputTail
	var exit *workload.Exit
	err = captureOutput(&outputEnd, func(output *os.File) error {
		null, err := os.Open(os.DevNull)
		if err != nil {
			return err
		}
		defer null.Close()
		r.order.spec.Streams = &workload.Command{Stdin: null, Stdout: output, Stderr: output}
		makePipesOpenable(*r.order.spec.Streams)
		exit, err = r.runScratchCopy(ctx)
		return err
	})
	if exit != nil {
		cause := workload.Cause(m.cfg.Secrets.Redact(r.id.App, string(outputEnd)))
		return errors.New("the scratch copy has ended: " + workload.WithOutputLine(workload.Brief(*exit), cause, true))
	}
	return err
}

// AwaitNoScratch waits until the scratch copy id, which an earlier agent may have left running, has been stopped.
func (m *Manager) AwaitNoScratch(ctx context.Context, id workload.CopyID) error {
	for {
		m.mu.Lock()
		stopped := m.leases.adopted && m.runners[id] == nil
		m.mu.Unlock()
		if stopped {
			return nil
		}
		if !sleep.For(ctx, oneOffPoll) {
			return context.Cause(ctx)
		}
	}
}

// claimScratchCopy returns the runner of a scratch copy. A host runs only one restore test at a time.
func (m *Manager) claimScratchCopy(ctx context.Context, req Scratch) (*runner, error) {
	id := workload.CopyID(req.Assignment.Placement.Key()).Scratch()
	if err := m.AwaitNoScratch(ctx, id); err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.oneOffIDs[id] = true
	r := m.newRunner(id, nil, nil)
	m.mu.Unlock()

	r.scratch, r.order = &scratchCopyConfig{Scratch: req}, newOrder(&m.cfg, isolatedAssignment(req.Assignment, id))
	r.order.spec.SelfHeal, r.order.spec.MayEnd, r.order.spec.Once = false, false, true
	r.order.spec.Container.NoRoot = req.NoRoot && req.Assignment.Spec.Run.Image != ""
	r.order.spec.CPU = min(cmp.Or(r.order.spec.CPU, 1), 1)
	return r, nil
}

func (m *Manager) releaseScratchCopy(id workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.oneOffIDs, id)
}

// isolatedAssignment returns the assignment of the scratch copy id: it has no network, no lease, and only read-only paths of
// the host.
func isolatedAssignment(a topology.Assignment, id workload.CopyID) topology.Assignment {
	app := &a.Spec
	app.Singleton, app.Restart.Never, app.Run.Network = false, false, intent.NetworkNone
	app.Run.Sysctls = nil // some sysctls name network interfaces that the scratch copy lacks
	app.Mounts = maps.Clone(app.Mounts)
	for path, mount := range app.Mounts {
		mount.ReadOnly = true
		app.Mounts[path] = mount
	}

	a.Placement.N, a.Placement.Ports = id.N, maps.Clone(a.Placement.Ports)
	for i, name := range slices.Sorted(maps.Keys(a.Placement.Ports)) {
		a.Placement.Ports[name] = cmp.Or(a.Placement.Ports[name], firstScratchPort+i)
	}
	return a
}

// confineScratchCopy adjusts the prepared spec of a scratch copy: it gets a private runtime directory, and an app without an
// image runs in the host image.
func (r *runner) confineScratchCopy() {
	spec := &r.order.spec

	// The runtime directory on the host belongs to the real copy.
	if path := spec.Settings.RuntimePath(); path != "" {
		spec.Container.Tmpfs = append(slices.Clip(r.order.app.Run.Tmpfs), intent.Tmpfs{Path: path})
		spec.Env["RUNTIME_DIRECTORY"] = cmp.Or(spec.Env["RUNTIME_DIRECTORY"], path)
		spec.Settings.RuntimeDir = ""
	}
	if r.order.app.Run.Image != "" {
		return
	}

	// Add the login variables: a container gets no USER, and programs such as mariadb-install-db depend on it. A copy's
	// private user normally has the copy's directory as its home. A container cannot write there, so use its own /tmp
	// instead.
	*spec = program.LoginOf(spec.User, r.id, "/tmp").AddTo(*spec)

	r.scratch.packageDir = spec.Package
	spec.Dir = r.order.app.Run.Dir
	spec.Dir = program.WorkDir(*spec, filepath.Join(r.copyDir(), "state"))
	if name := spec.Command[0]; spec.Package != "" && strings.Contains(name, "/") && !filepath.IsAbs(name) {
		spec.Command[0] = filepath.Join(spec.Package, name)
	}
	spec.Package, spec.User, spec.Container.Hostname = r.scratch.HostImage, cmp.Or(spec.User, "nobody"), "localhost"
}

// hostImageBinds returns the bind mounts of the host's files that a scratch copy needs if its app has no image.
func (r *runner) hostImageBinds(context.Context, bool) ([]workload.Bind, error) {
	if r.scratch == nil || r.order.app.Run.Image != "" {
		return nil, nil
	}
	binds := slices.Clone(r.scratch.HostBinds)
	for _, dir := range []string{r.scratch.packageDir, r.m.cfg.appFilesDir(r.id).OpenDir()} {
		if _, err := os.Stat(dir); err == nil {
			binds = append(binds, workload.Bind{Source: dir, Path: dir, ReadOnly: true})
		}
	}
	return binds, nil
}

// volumes returns the provider of the copy's volume directories, which differs for a scratch copy.
func (r *runner) volumes() Volumes {
	if r.scratch != nil {
		return scratchVolumes{r.m.cfg.Volumes}
	}
	return r.m.cfg.Volumes
}

// scratchVolumes creates the volume directories of a scratch copy, which the data manager does not track.
type scratchVolumes struct{ Volumes }

func (v scratchVolumes) Share(_ context.Context, id workload.CopyID, dir, subdir string, _ bool) error {
	root, err := os.OpenRoot(v.CopyDir(id))
	if err != nil {
		return err
	}
	defer root.Close()
	return root.MkdirAll(filepath.Join(dir, subdir), 0o755)
}

// runScratchCopy starts the scratch copy, tests it, and kills it. If the copy has ended by itself, it returns that exit.
func (r *runner) runScratchCopy(ctx context.Context) (ended *workload.Exit, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.checks.instanceCtx, r.checks.endInstance = context.WithCancel(ctx)
	defer r.cleanUpOneOff(ctx)
	if err := r.startOneOff(ctx, func(string) {}); err != nil {
		return nil, fmt.Errorf("start the scratch copy: %w", err)
	}
	program.Demote(r.handle.Instance().Pid)

	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case exit := <-r.exits:
			ended = &exit
			cancel()
		case <-ctx.Done():
		}
	})
	err = r.testScratchCopy(ctx)
	cancel()
	watching.Wait()
	return ended, err
}

func (r *runner) testScratchCopy(ctx context.Context) error {
	driver, ok := r.m.cfg.Driver.(workload.Attacher)
	if !ok {
		return errors.New("the driver of this host runs no commands beside copies")
	}
	run, spec := r.m.commandRunnerFor(r.id), r.handle.Instance().Spec
	spec.Secrets = r.order.spec.Secrets
	run.attach = func(ctx context.Context, c workload.Command) (workload.Exit, error) {
		makePipesOpenable(c)
		return driver.Attach(ctx, spec, c)
	}

	if err := r.awaitChecks(ctx); err != nil {
		return err
	}
	if dump.Pending(r.copyDir()) {
		if err := loadDump(ctx, r.copyDir(), nil, run, func(string) {}); err != nil {
			return fmt.Errorf("load the dump: %w", err)
		}
		if err := r.awaitChecks(ctx); err != nil {
			return err
		}
	}
	if r.scratch.Restored(); len(r.scratch.Command) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, scratchCommandTimeout)
	defer cancel()
	if err := run.runWithoutInput(ctx, r.scratch.Command, io.Discard); err != nil {
		return fmt.Errorf("verify.command has failed: %w", err)
	}
	return nil
}

// awaitChecks waits until each check has passed. A copy without checks has to run for healthy_for.
func (r *runner) awaitChecks(ctx context.Context) error {
	app := r.order.app
	if len(r.checks.probes) == 0 && !sleep.For(ctx, app.Update.HealthyFor.Std()) {
		return ctx.Err()
	}

	timeout := app.Update.Deadline
	for _, c := range r.order.checks {
		timeout = max(timeout, c.Grace)
	}
	end := time.Now().Add(scratchSlowdown * timeout.Std())
	for i, p := range r.checks.probes {
		for !r.order.isSelectingCheck(i) {
			result := r.checks.probeOnce(ctx, p)
			if result.Outcome == workload.Passed {
				break
			}
			if time.Now().After(end) {
				return fmt.Errorf("the scratch copy fails its check %s: %s; if the app needs a network, set verify.files_only", r.order.target.Policy.Checks[i].Name, result.Why)
			}
			if !sleep.For(ctx, scratchPoll) {
				return ctx.Err()
			}
		}
	}
	return nil
}
