package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// lifeDriver is the driver for one run of an agent. A kill of the agent disconnects it, so
// calls during the shutdown have no effect, as if the process were gone.
type lifeDriver struct {
	workload.Driver
	volumes.DefaultDirLayout
	kernel     *workloadtest.Host
	program    func([]string) []string      // as Config.Program
	entrypoint func(workload.Spec) []string // as Config.Entrypoint
	fault      func(part string, input any) // as Config.Fault
	memory     string                       // stands for the tmpfs of files with secrets
	scratch    scratch.Store
	disk       *disk
	once       sync.Once
	gone       chan struct{}
}

func newLifeDriver(h *workloadtest.Host, apps string) *lifeDriver {
	return &lifeDriver{
		Driver:           workloadtest.NewMemory(h),
		DefaultDirLayout: volumes.DefaultDirLayout{Apps: apps, Removed: removed.Open(apps)}, kernel: h, gone: make(chan struct{}),
		scratch: scratch.Open(filepath.Dir(apps)),
	}
}

func (d *lifeDriver) sever() { d.once.Do(func() { close(d.gone) }) }

// alive returns nil at once while the agent runs. After a kill it blocks until ctx ends.
func (d *lifeDriver) alive(ctx context.Context) error {
	select {
	case <-d.gone:
		<-ctx.Done()
		return ctx.Err()
	default:
		return nil
	}
}

// failIfKilled is alive for the calls that must not block. Virtual time stands still while a goroutine waits for a mutex or for a
// real process, so their ctx would never end.
func (d *lifeDriver) failIfKilled() error {
	select {
	case <-d.gone:
		return errors.New("the agent was killed")
	default:
		return nil
	}
}

// Start implements workload.Driver.
func (d *lifeDriver) Start(ctx context.Context, spec workload.Spec, n int) (workload.Handle, error) {
	if err := d.alive(ctx); err != nil {
		return nil, err
	}
	if err := d.disk.write(ctx.Done()); err != nil {
		return nil, err
	}

	if d.fault != nil {
		d.fault("start", spec)
	}
	if d.entrypoint != nil && len(spec.Command) == 0 {
		spec.Command = d.entrypoint(spec)
	}
	if d.program != nil {
		spec.Command = d.program(spec.Command)
	}

	dirs := []string{"state"}
	for _, v := range spec.Volumes {
		dirs = append(dirs, filepath.Join(workload.VolumesDir, v.Name))
	}
	if len(spec.Volumes)+len(spec.Binds) > 0 { // as real drivers do
		for _, dir := range dirs {
			if err := os.MkdirAll(filepath.Join(d.CopyDir(spec.ID), dir), 0o755); err != nil {
				return nil, err
			}
		}
	}

	if spec.Container != nil {
		if err := os.MkdirAll(filepath.Join(d.scratch.Dir(spec.ID), scratch.Upper), 0o755); err != nil {
			return nil, err
		}
	}

	h, err := d.Driver.Start(ctx, spec, n)
	if err != nil {
		return nil, err
	}
	return d.handle(h), nil
}

// StateDir implements workload.StateDirs.
func (d *lifeDriver) StateDir(id workload.CopyID) string {
	return filepath.Join(d.CopyDir(id), "state")
}

// Adopt implements workload.Driver.
func (d *lifeDriver) Adopt(ctx context.Context) ([]workload.Handle, error) {
	hs, err := d.Driver.Adopt(ctx)
	for i, h := range hs {
		hs[i] = d.handle(h)
	}
	return hs, err
}

// Exec implements workload.Driver.
func (d *lifeDriver) Exec(ctx context.Context, spec workload.Spec, argv []string) ([]byte, error) {
	if err := d.alive(ctx); err != nil {
		return nil, err
	}
	if d.fault != nil {
		d.fault("check", spec)
	}
	return d.Driver.Exec(ctx, spec, argv)
}

// ReadActivity implements workload.ActivityReader.
func (d *lifeDriver) ReadActivity(inst workload.Instance) (workload.Activity, error) {
	return d.Driver.(workload.ActivityReader).ReadActivity(inst)
}

// commandDriver is a lifeDriver that also runs commands.
type commandDriver struct {
	*lifeDriver
	command func(dir string, id workload.CopyID, c workload.Command) error // as Config.Command
}

func (d *lifeDriver) withCommands(command func(string, workload.CopyID, workload.Command) error) workload.Driver {
	if command == nil {
		return d
	}
	return commandDriver{d, command}
}

// Attach implements workload.Attacher.
func (d commandDriver) Attach(_ context.Context, spec workload.Spec, c workload.Command) (workload.Exit, error) {
	if err := d.failIfKilled(); err != nil { // restic may be reading the command's output
		return workload.Exit{}, err
	}
	return workload.Exit{Known: true}, d.command(d.CopyDir(spec.ID), spec.ID, c)
}

// Purge implements workload.Driver.
func (d *lifeDriver) Purge(ctx context.Context, id workload.CopyID) error {
	if err := d.ReplaceDir(ctx, id, ""); err != nil {
		return err
	}
	return errors.Join(d.scratch.Remove(id), d.Driver.Purge(ctx, id))
}

// ReplaceDir implements workload.Dirs.
func (d *lifeDriver) ReplaceDir(ctx context.Context, id workload.CopyID, with string) error {
	if err := d.failIfKilled(); err != nil { // the caller holds a lock
		return err
	}
	if slices.ContainsFunc(d.kernel.Running(), func(i workload.Instance) bool { return i.Spec.ID == id }) {
		return fmt.Errorf("replace the directory of %s: the copy is running", id)
	}
	return d.DefaultDirLayout.ReplaceDir(ctx, id, with)
}

// Pause implements workload.Pauser.
func (d *lifeDriver) Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error) {
	if err := d.alive(ctx); err != nil {
		return workload.Pause{}, err
	}
	return d.Driver.(workload.Pauser).Pause(ctx, ids, limit)
}

// SecretFiles implements workload.SecretsDriver.
func (d *lifeDriver) SecretFiles() workload.SecretFiles {
	return lifeSecrets{d.Driver.(workload.SecretsDriver).SecretFiles(), d}
}

type lifeSecrets struct {
	workload.SecretFiles
	d *lifeDriver
}

// Write implements workload.SecretFiles.
func (s lifeSecrets) Write(ctx context.Context, spec workload.Spec) error {
	if err := s.d.alive(ctx); err != nil {
		return err
	}
	return s.SecretFiles.Write(ctx, spec)
}

// Remove implements workload.SecretFiles.
func (s lifeSecrets) Remove(ctx context.Context, id workload.CopyID) error {
	if err := s.d.alive(ctx); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(filepath.Join(s.d.memory, id.String())), s.SecretFiles.Remove(ctx, id))
}

// ReserveFiles implements workload.SecretFilesDirReserver.
func (s lifeSecrets) ReserveFiles(ctx context.Context, spec workload.Spec) (dir string, uid, gid int, err error) {
	return filepath.Join(s.d.memory, spec.ID.String()), os.Geteuid(), os.Getegid(), s.d.alive(ctx)
}

// handle wraps h for this run of the agent. The result is Leased if h is.
func (d *lifeDriver) handle(h workload.Handle) workload.Handle {
	mine := &lifeHandle{h, d}
	if l, ok := h.(workload.Leased); ok {
		return &lifeLeased{mine, l}
	}
	return mine
}

// lifeLeased is the lifeHandle of a copy with a lease. The keeper outlives the agent, but gets
// no further renewals.
type lifeLeased struct {
	*lifeHandle
	workload.Leased
}

// Extend implements workload.Leased.
func (l *lifeLeased) Extend(ctx context.Context, token uint64, deadline time.Duration) error {
	if err := l.d.alive(ctx); err != nil {
		return err
	}
	return l.Leased.Extend(ctx, token, deadline)
}

// Freeze implements workload.Freezable.
func (l *lifeLeased) Freeze(ctx context.Context, hold bool) error {
	if err := l.d.alive(ctx); err != nil {
		return err
	}
	return l.Leased.(workload.Freezable).Freeze(ctx, hold)
}

type lifeHandle struct {
	workload.Handle
	d *lifeDriver
}

// Stop implements workload.Handle. A kill of the agent in the middle of it
// leaves the copy with the signal that was sent, but not killed.
func (h *lifeHandle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	if err := h.d.alive(ctx); err != nil {
		return err
	}
	sctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-h.d.gone:
			cancel()
		case <-done:
		}
	}()
	err := h.Handle.Stop(sctx, sig, grace)
	if err != nil {
		if dead := h.d.alive(ctx); dead != nil {
			return dead
		}
	}
	return err
}

// Signal implements workload.Handle.
func (h *lifeHandle) Signal(sig syscall.Signal) error {
	select {
	case <-h.d.gone:
		return nil
	default:
		return h.Handle.Signal(sig)
	}
}
