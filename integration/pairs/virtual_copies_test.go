package pairs

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// virtualProcess is a process of a virtual host since one boot.
type virtualProcess struct {
	kernel *workloadtest.Host
	pid    int
}

// servedPort is a port on which a process listens.
type servedPort struct {
	virtualProcess
	port string
}

func (w *virtualWorld) command(_ []string, b ledger.Behaviour) []string {
	if b == ledger.Failing {
		return []string{"sh"} // it runs until tick ends it
	}
	return workloadtest.Working(ledger.WarmUp)
}

// behaviourOf returns the behaviour of the program that a command runs after its run.before.
func behaviourOf(command []string) ledger.Behaviour {
	switch command[len(command)-1] {
	case "sh":
		return ledger.Failing
	case ledger.WarmUp.String():
		return ledger.Slow
	}
	return ledger.Steady
}

// write runs the programs of all copies. It ticks at instants at which no other goroutine is awake, so a copy cannot stop within
// a write.
func (w *virtualWorld) write(ctx context.Context) {
	runs := map[virtualProcess]*ledger.Run{}
	for ; ctx.Err() == nil; virtual.Sleep(ledger.Every + 7*time.Nanosecond) {
		for host, kernel := range w.kernels.Range {
			kernel := kernel.(*workloadtest.Host)
			for _, inst := range kernel.Running() {
				p := virtualProcess{kernel, inst.Pid}
				if runs[p] == nil {
					runs[p] = w.newRun(host.(*virtual.Host), inst.Spec)
				}
				if !kernel.Paused(inst.Spec.ID) {
					w.tick(p, inst.Spec, runs[p])
				}
			}
		}
	}
}

func (w *virtualWorld) tick(p virtualProcess, spec workload.Spec, r *ledger.Run) {
	r.Tick()
	if port := (servedPort{p, spec.Env[ledger.EnvPort]}); r.Serves() && port.port != "" {
		w.serving.Store(port, true)
	} else {
		w.serving.Delete(port)
	}

	switch status, ended := r.Exit(); {
	case ended && r.Behaviour == ledger.Before:
		*r = ledger.Run{Copy: r.Copy, Volumes: r.Volumes, Witness: r.Witness, Behaviour: behaviourOf(spec.Command)}
	case ended:
		p.kernel.Exit(spec.ID, status)
	}
}

// dialCopy connects a check to the process that listens on a port.
func (w *virtualWorld) dialCopy(_ context.Context, host, port string) (net.Conn, error) {
	if kernel, on := w.kernels.Load(w.mesh.Host(host)); on {
		for _, inst := range kernel.(*workloadtest.Host).Running() {
			if _, ok := w.serving.Load(servedPort{virtualProcess{kernel.(*workloadtest.Host), inst.Pid}, port}); ok {
				conn, other := net.Pipe()
				return conn, other.Close()
			}
		}
	}
	return nil, syscall.ECONNREFUSED
}

func (w *virtualWorld) newRun(h *virtual.Host, spec workload.Spec) *ledger.Run {
	id := spec.ID.String()
	release, _ := strconv.Atoi(spec.Env[ledger.EnvRelease])
	r := &ledger.Run{
		Copy: id, Volumes: map[string]string{}, Behaviour: behaviourOf(spec.Command),
		Witness: w.book.witness(launch{id, h.Name, spec.Generation, spec.Version, release}, w.dataDir(h.Name)),
	}
	if slices.Contains(spec.Command, workload.BeforeName) {
		r.Behaviour = ledger.Before
	}

	for _, v := range spec.Volumes {
		r.Volumes[v.Name] = filepath.Join(h.CopyDir(id), "volumes", v.Name)
	}
	for _, b := range spec.Binds {
		r.Volumes[filepath.Base(b.Path)] = filepath.Join(b.Source, b.Below)
	}

	dir := spec.Env[ledger.EnvDir]
	switch kind(spec.ID.App) {
	case mounted:
		dir = filepath.Join(spec.Binds[0].HostPath(), filepath.Base(dir))
	case scratch:
		dir = filepath.Join(h.ScratchDir(spec.ID), dir)
	}
	r.UseDir(spec.ID.App, dir, filepath.Join(h.CopyDir(id), "state"))
	return r
}
