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
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

const (
	proofPollInterval = 500 * time.Millisecond // delay between two attempts at a health check during a proof
	// proofDeadlineFactor multiplies the health check deadline during a proof, because the proof runs at low priority.
	proofDeadlineFactor = 3
	// verifyCommandTimeout bounds the command of intent.Verify.
	verifyCommandTimeout = time.Hour
	// firstProofPort is the first dynamic port in a proof. The proof has its own network, so no port can be in use.
	firstProofPort = 20000
)

// RestoreTest is a request to test a backup. An isolated, temporary copy of the app runs on the restored data.
type RestoreTest struct {
	Assignment state.Assignment // assignment of the real copy whose backup is tested
	Command    []string         // verification command, run after the checks pass; may be nil
	NoRoot     bool             // the mesh has image_root=off
	// CommandOnly runs Command in the place of the app, with a restored dump as its standard input.
	CommandOnly bool

	// A proof always runs in a container, even if the app normally runs directly on the host. For such an app,
	// HostImage is a stub root file system, and HostBinds mounts the host's system directories into it. See
	// container.WriteHostImage.
	HostImage string
	HostBinds []workload.Bind

	Restored func() // called when the copy has all its data, and has passed its checks
}

// proofConfig holds the settings of a runner whose copy exists only to test a backup.
type proofConfig struct {
	RestoreTest
	packageDir string // package directory of an app that has no container image
}

// RunRestoreTest tests a backup by running the app on the restored data, in a container without network access. If the backup is
// a database dump, it is loaded first. The app's health checks and its optional verify command must pass. The container is
// gone when the call returns, and never appears in status reports.
func (m *Manager) RunRestoreTest(ctx context.Context, req RestoreTest) error {
	r, err := m.reserveProofCopy(ctx, req)
	if err != nil {
		return err
	}
	defer m.releaseProofCopy(r.id)

	var outputEnd outputTail
	var exit *workload.Exit
	err = captureOutput(&outputEnd, func(output *os.File) error {
		input, err := r.openProofInput()
		if err != nil {
			return err
		}
		defer input.Close()
		r.assignment.spec.Streams = &workload.Command{Stdin: input, Stdout: output, Stderr: output}
		makePipesOpenable(*r.assignment.spec.Streams)
		exit, err = r.runProofCopy(ctx)
		return err
	})
	if exit == nil || req.CommandOnly && exit.Succeeded() {
		return err
	}

	what := "the scratch copy has ended: "
	if req.CommandOnly {
		what = "verify.command has failed: "
	}
	cause := workload.FindExitCauseInOutput(m.cfg.Secrets.Redact(r.id.App, string(outputEnd)))
	return errors.New(what + workload.WithOutputLine(workload.Brief(*exit), cause, true))
}

// openProofInput opens the standard input of the scratch copy.
func (r *runner) openProofInput() (*os.File, error) {
	if !r.proof.CommandOnly || !dumpfile.IsWaitingToLoad(r.copyDir()) {
		return os.Open(os.DevNull)
	}
	data, _, err := dumpfile.Open(r.copyDir())
	if err == nil {
		_ = data.Chmod(0o444) // lets the app's user open /dev/stdin; the inherited descriptor works without the new mode
	}
	return data, err
}

// AwaitRestoreTestStopped waits until no leftover proof is running under the given id. An agent that died during a proof may
// have left one.
func (m *Manager) AwaitRestoreTestStopped(ctx context.Context, id workload.CopyID) error {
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

// reserveProofCopy reserves an id for the temporary copy of a proof, and returns its runner. The caller must run only
// one test at a time.
func (m *Manager) reserveProofCopy(ctx context.Context, req RestoreTest) (*runner, error) {
	id := workload.CopyID(req.Assignment.Placement.Key()).RestoreTestID()
	if err := m.AwaitRestoreTestStopped(ctx, id); err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.oneOffIDs[id] = true
	r := m.newRunner(id, nil, nil)
	m.mu.Unlock()

	r.proof, r.assignment = &proofConfig{RestoreTest: req}, newCopyAssignment(&m.cfg, proofAssignment(req.Assignment, id))
	r.assignment.spec.SelfHeal, r.assignment.spec.MayEnd, r.assignment.spec.Once = false, false, true
	r.assignment.spec.Container.NoRoot = req.NoRoot && req.Assignment.Spec.Run.Image != ""
	r.assignment.spec.CPU = min(cmp.Or(r.assignment.spec.CPU, 1), 1)
	return r, nil
}

func (m *Manager) releaseProofCopy(id workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.oneOffIDs, id)
}

// proofAssignment derives the assignment for a proof from that of the real copy. The scratch copy gets no network and
// no lease, and can only read the host paths that it mounts.
func proofAssignment(a state.Assignment, id workload.CopyID) state.Assignment {
	app := &a.Spec
	app.Singleton, app.Restart.Never, app.Run.Network = false, false, intent.NetworkNone
	app.Run.Sysctls = nil // sysctls may name network interfaces that do not exist in a proof
	app.Mounts = maps.Clone(app.Mounts)
	for path, mount := range app.Mounts {
		mount.ReadOnly = true
		app.Mounts[path] = mount
	}

	a.Placement.N, a.Placement.Ports = id.N, maps.Clone(a.Placement.Ports)
	for i, name := range slices.Sorted(maps.Keys(a.Placement.Ports)) {
		a.Placement.Ports[name] = cmp.Or(a.Placement.Ports[name], firstProofPort+i)
	}
	return a
}

// sandboxProof adjusts the spec so that a proof cannot disturb the production copy. It gives the proof a private
// runtime directory. An app that normally runs directly on the host is put into a container.
func (r *runner) sandboxProof() {
	spec := &r.assignment.spec
	if r.proof.CommandOnly { // app.Run.Command stays as it is, because it identifies the app's package
		spec.Command = (&placeholderFiller{cfg: &r.m.cfg, assignment: &r.assignment}).fillAll(r.proof.Command)
	}

	// The production copy uses the runtime directory on the host, so give the proof a tmpfs instead.
	if path := spec.Settings.RuntimePath(); path != "" {
		spec.Container.Tmpfs = append(slices.Clip(r.assignment.app.Run.Tmpfs), intent.Tmpfs{Path: path})
		spec.Env["RUNTIME_DIRECTORY"] = cmp.Or(spec.Env["RUNTIME_DIRECTORY"], path)
		spec.Settings.RuntimeDir = ""
	}
	if r.assignment.app.Run.Image != "" {
		return
	}

	// Set USER, HOME and the other login variables, which containers lack but programs such as mariadb-install-db need. The
	// default home directory is not writable in the container, so use /tmp.
	user, err := accounts.LookupLocal(spec.User)
	if err != nil {
		user = accounts.User{Name: spec.User, Home: "/tmp"}
	}
	*spec = program.LoginOf(user, r.id, "/tmp").AddTo(*spec)

	if r.proof.packageDir = spec.Package; spec.Package != "" {
		spec.Container.Groups = []string{strconv.Itoa(proofGroup)}
	}
	spec.Dir = r.assignment.app.Run.Dir
	spec.Dir = program.WorkDir(*spec, filepath.Join(r.copyDir(), "state"))
	if name := spec.Command[0]; spec.Package != "" && strings.Contains(name, "/") && !filepath.IsAbs(name) {
		spec.Command[0] = filepath.Join(spec.Package, name)
	}
	spec.Package, spec.User, spec.Container.Hostname = r.proof.HostImage, cmp.Or(spec.User, "nobody"), "localhost"
}

// proofHostMounts returns the extra mounts needed when a proof runs a plain host program inside a container. They
// provide the host's system directories and the app's package and files. In all other cases it returns nil.
func (r *runner) proofHostMounts(context.Context, bool) ([]workload.Bind, error) {
	if r.proof == nil || r.assignment.app.Run.Image != "" {
		return nil, nil
	}
	binds := slices.Clone(r.proof.HostBinds)
	for _, dir := range []string{r.proof.packageDir, r.m.cfg.appFilesDir(r.id).DirectAccessDir()} {
		if _, err := os.Stat(dir); err == nil {
			binds = append(binds, workload.Bind{Source: dir, Path: dir, ReadOnly: true})
		}
	}
	return binds, nil
}

// volumes returns the provider of the copy's volume directories. Proofs use a simpler one.
func (r *runner) volumes() Volumes {
	if r.proof != nil {
		return proofVolumes{r.m.cfg.Volumes}
	}
	return r.m.cfg.Volumes
}

// proofVolumes implements Volumes for proofs. It just creates directories, since the data manager does not track
// temporary data.
type proofVolumes struct{ Volumes }

func (v proofVolumes) Share(_ context.Context, id workload.CopyID, dir, subdir string, _ bool) error {
	root, err := os.OpenRoot(v.CopyDir(id))
	if err != nil {
		return err
	}
	defer root.Close()
	return root.MkdirAll(filepath.Join(dir, subdir), 0o755)
}

// runProofCopy starts the temporary copy of a proof, runs the checks, and then kills the copy. If the process exits
// by itself, as it should with CommandOnly, its exit status is returned.
func (r *runner) runProofCopy(ctx context.Context) (earlyExit *workload.Exit, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.checks.instanceCtx, r.checks.endInstance = context.WithCancel(ctx)
	defer r.cleanUpOneOff(ctx)
	if r.proof.CommandOnly {
		r.proof.Restored()
	}
	if err := r.startOneOff(ctx, func(string) {}); err != nil {
		return nil, fmt.Errorf("start the scratch copy: %w", err)
	}
	program.LowerProcessPriority(r.handle.Instance().Pid)

	if r.proof.CommandOnly {
		select {
		case exit := <-r.exits:
			return &exit, nil
		case <-time.After(verifyCommandTimeout):
			return nil, fmt.Errorf("verify.command has not ended within %v", verifyCommandTimeout)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}

	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case exit := <-r.exits:
			earlyExit = &exit
			cancel()
		case <-ctx.Done():
		}
	})
	err = r.verifyRestoredData(ctx)
	cancel()
	watching.Wait()
	return earlyExit, err
}

func (r *runner) verifyRestoredData(ctx context.Context) error {
	driver, ok := r.m.cfg.Driver.(workload.Attacher)
	if !ok {
		return errors.New("the driver of this host runs no commands beside copies")
	}
	run, spec := r.m.commandRunnerFor(r.id), r.handle.Instance().Spec
	spec.Secrets = r.assignment.spec.Secrets
	run.attach = func(ctx context.Context, c workload.Command) (workload.Exit, error) {
		makePipesOpenable(c)
		return driver.Attach(ctx, spec, c)
	}

	if err := r.awaitChecks(ctx); err != nil {
		return err
	}
	if dumpfile.IsWaitingToLoad(r.copyDir()) {
		if err := loadDump(ctx, r.copyDir(), nil, run, func(string) {}); err != nil {
			return fmt.Errorf("load the dump: %w", err)
		}
		if err := r.awaitChecks(ctx); err != nil {
			return err
		}
	}
	if r.proof.Restored(); len(r.proof.Command) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, verifyCommandTimeout)
	defer cancel()
	if err := run.runWithoutInput(ctx, r.proof.Command, io.Discard); err != nil {
		return fmt.Errorf("verify.command has failed: %w", err)
	}
	return nil
}

// awaitChecks waits until each check has passed. A copy without checks has to run for healthy_for.
func (r *runner) awaitChecks(ctx context.Context) error {
	app := r.assignment.app
	if len(r.checks.probes) == 0 && !sleep.For(ctx, app.Update.HealthyFor.Std()) {
		return ctx.Err()
	}

	timeout := app.Update.Deadline
	for _, c := range r.assignment.checks {
		timeout = max(timeout, c.Grace)
	}
	end := time.Now().Add(proofDeadlineFactor * timeout.Std())
	for i, p := range r.checks.probes {
		for !r.assignment.checkControlsRouting(i) {
			result := r.checks.probeOnce(ctx, p)
			if result.Outcome == workload.Passed {
				break
			}
			if time.Now().After(end) {
				return fmt.Errorf("the scratch copy fails its check %s: %s; if the app needs a network, set verify.files_only",
					r.assignment.target.Policy.Checks[i].Name, result.Why)
			}
			if !sleep.For(ctx, proofPollInterval) {
				return ctx.Err()
			}
		}
	}
	return nil
}
