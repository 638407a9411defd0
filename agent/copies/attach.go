package copies

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ganglion-mesh/ganglion/workload"
)

// errCopyEnded ends a command whose copy has exited or restarted.
var errCopyEnded = errors.New("the copy has ended, and the command with it")

// Attach runs a user's command beside a running copy, until the command, ctx or the copy
// ends.
func (m *Manager) Attach(ctx context.Context, id workload.CopyID, c workload.Command) (workload.Exit, error) {
	driver, ok := m.cfg.Driver.(workload.Attacher)
	if !ok {
		return workload.Exit{}, errors.New("the driver of this host runs no commands beside copies")
	}
	inst, why, changed := m.instance(id)
	if inst == nil {
		return workload.Exit{}, fmt.Errorf("%s does not run on this host%s", id, why)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	watch.Go(func() {
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
			var now *workload.Instance
			if now, _, changed = m.instance(id); now == nil || now.Pid != inst.Pid || now.StartTime != inst.StartTime {
				cancel(errCopyEnded)
				return
			}
		}
	})
	spec := inst.Spec
	spec.Secrets = m.secretsOf(spec)
	return driver.Attach(ctx, spec, c)
}

// instance returns the running instance of a copy, or the reason why there is none. The
// channel is closed when the answer may have changed.
func (m *Manager) instance(id workload.CopyID) (inst *workload.Instance, why string, changed <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.runners[id]
	if r == nil {
		return nil, "", m.changed
	}
	if r.view.st.Why != "" {
		why = ": " + r.view.st.Why
	}
	return r.view.st.Instance, why, m.changed
}
