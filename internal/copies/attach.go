package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// errCopyEnded ends a command whose copy has exited or restarted.
var errCopyEnded = errors.New("the copy has ended, and the command with it")

// ExecOverrides holds the settings in which an attached command differs from the copy next to which it runs.
type ExecOverrides struct {
	Env  map[string]string // added to the copy's environment
	User string            // user to run the command as; only for an app with a container image
}

// Attach runs a user's command in the environment of a running copy, like docker exec. It returns when the command, ctx or
// the copy ends.
func (m *Manager) Attach(ctx context.Context, id workload.CopyID, c workload.Command, o ExecOverrides) (workload.Exit, error) {
	driver, ok := m.cfg.Driver.(workload.Attacher)
	if !ok {
		return workload.Exit{}, errors.New("the driver of this host runs no commands beside copies")
	}
	inst, why, changed := m.runningInstance(id)
	if inst == nil {
		return workload.Exit{}, fmt.Errorf("%s does not run on this host%s", id, why)
	}

	// The command is cancelled when this instance of the copy ends.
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
			if now, _, changed = m.runningInstance(id); now == nil || now.Pid != inst.Pid || now.StartTime != inst.StartTime {
				cancel(errCopyEnded)
				return
			}
		}
	})

	spec := inst.Spec
	spec.Secrets = m.secretsOf(spec)
	spec, err := o.applyTo(spec, m.isRootForbidden(id))
	if err != nil {
		return workload.Exit{}, err
	}
	makePipesOpenable(c)
	return driver.Attach(ctx, spec, c)
}

// isRootForbidden reports whether the mesh currently forbids a copy's container to run as root, even if that was allowed
// when the copy started. It is true for a copy that is not assigned.
func (m *Manager) isRootForbidden(id workload.CopyID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.assignments[id].spec.Container
	return c == nil || c.NoRoot
}

// applyTo returns the copy's spec with the overriding user and environment variables. With rootForbidden, the command will
// fail to start if the overriding user is root.
func (o ExecOverrides) applyTo(spec workload.Spec, rootForbidden bool) (workload.Spec, error) {
	if o.User != "" {
		if spec.Container == nil {
			return spec, errors.New("--user is for an app with an image")
		}
		c := *spec.Container
		c.NoRoot = rootForbidden
		spec.User, spec.Container = o.User, &c
	}

	if len(o.Env) == 0 {
		return spec, nil
	}
	env := map[string]string{}
	maps.Copy(env, spec.Env)
	spec.Env, spec.Secrets = env, slices.Clone(spec.Secrets)
	for name, value := range o.Env {
		if err := checkEnvVariable(name, value); err != nil {
			return spec, err
		}
		env[name] = value
		for i, s := range spec.Secrets {
			if s.Env == name {
				spec.Secrets[i].Env = ""
			}
		}
	}
	return spec, nil
}

// checkEnvVariable refuses an environment variable that is malformed or uses the reserved prefix GANGLION_.
func checkEnvVariable(name, value string) error {
	if name == "" || strings.ContainsAny(name, "=\x00") || strings.HasPrefix(name, "GANGLION_") || strings.Contains(value, "\x00") {
		return fmt.Errorf("%.80q cannot be set in the environment", name)
	}
	return nil
}

// makePipesOpenable lets a command reopen its standard streams by name, such as /dev/stdin, whichever user it is or becomes.
// That is safe because the pipes' only names are in /proc, where other users cannot follow them.
func makePipesOpenable(c workload.Command) {
	for _, stream := range []workload.Descriptor{c.Stdin, c.Stdout, c.Stderr} {
		if fd, st := int(stream.Fd()), new(unix.Stat_t); unix.Fstat(fd, st) == nil && st.Mode&unix.S_IFMT == unix.S_IFIFO {
			_ = unix.Fchmod(fd, 0o666) // best effort: the inherited descriptor works without the new mode
		}
	}
}

// runningInstance returns the running instance of a copy, or the reason why there is none. The
// channel is closed when the answer may have changed.
func (m *Manager) runningInstance(id workload.CopyID) (inst *workload.Instance, why string, changed <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.runners[id]
	if r == nil {
		return nil, "", m.changed
	}
	if r.published.st.Why != "" {
		why = ": " + r.published.st.Why
	}
	return r.published.st.Instance, why, m.changed
}
