package virtual

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// askPatience is how long a client waits for one agent before it asks another.
const askPatience = 2 * time.Second

// App is an app of count copies that run until they are stopped.
func App(name string, count int) intent.App {
	return intent.App{Name: name, Count: &count, Run: intent.Run{Command: []string{"sleep"}}}
}

// Stubborn is an app whose copies ignore SIGTERM, so a stop takes the whole grace period.
func Stubborn(name string, count int, grace time.Duration) intent.App {
	a := App(name, count)
	a.Run.Command = []string{"stubborn"}
	a.Stop.Grace = intent.Duration(grace)
	return a
}

// Ask asks the agents of the named hosts in turn, all that are up but workers if none is
// named, each for at most two seconds, until one has an answer or ctx ends. It is for reads.
func (m *Mesh) Ask(ctx context.Context, f func(ctx context.Context, h *Host) error, hosts ...*Host) error {
	if len(hosts) == 0 {
		hosts = slices.DeleteFunc(m.Up(), (*Host).Worker)
	}
	err := errors.New("no agent runs")
	for _, h := range hosts {
		if ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		actx, cancel := context.WithTimeout(ctx, askPatience)
		err = f(actx, h)
		cancel()
		if err == nil || final(err) {
			return err
		}
	}
	return err
}

// final reports whether another agent would return the same error.
func final(err error) bool {
	switch api.CodeOf(err) {
	case api.CodeInvalid, api.CodeNotYet, api.CodeRejected, api.CodeNotFound, api.CodeDenied:
		return true
	}
	return false
}

// Get reads path at any agent that answers.
func (m *Mesh) Get(ctx context.Context, path string, q url.Values, out any, hosts ...*Host) error {
	return m.Ask(ctx, func(ctx context.Context, h *Host) error { return h.Get(ctx, path, q, out) }, hosts...)
}

// Apply commits apps with one request.
func (m *Mesh) Apply(apps ...intent.App) {
	m.t.Helper()
	m.must("apply", m.TryApply(m.t.Context(), apps))
}

// TryApply sends one request to commit apps. A higher count is recorded as wanted at once,
// because the request may take effect despite an error. A lower count is recorded only after
// success.
func (m *Mesh) TryApply(ctx context.Context, apps []intent.App, hosts ...*Host) error {
	for _, a := range apps {
		m.ledger.wantAtLeast(a.Name, m.copies(a))
	}
	req := api.ApplyRequest{Intents: intent.Intents{Apps: apps}}
	key := rand.Text() // idempotency key, as the command sends
	err := m.writeAt(ctx, hosts...).PostOnce(ctx, "/v1/apply", key, req, nil)
	for _, a := range apps {
		if err == nil {
			m.ledger.want(a.Name, m.copies(a))
		}
	}
	return err
}

// copies is how many copies an app may have.
func (m *Mesh) copies(a intent.App) int {
	if a.PerHost {
		return len(m.Hosts)
	}
	if a.Schedule != "" {
		return 1
	}
	return a.Copies()
}

// Delete removes an app.
func (m *Mesh) Delete(ctx context.Context, app string) error {
	err := m.writeAt(ctx).Delete(ctx, "/v1/apps/"+app, nil)
	if err == nil {
		m.ledger.want(app, 0)
	}
	return err
}

// Drain empties a host, or with undrain lets it have copies again.
func (m *Mesh) Drain(ctx context.Context, host string, undrain bool) error {
	verb := "drain"
	if undrain {
		verb = "undrain"
	}
	return m.writeAt(ctx).PostOnce(ctx, "/v1/hosts/"+host+"/"+verb, rand.Text(), nil, nil)
}

// Set changes settings of the mesh.
func (m *Mesh) Set(ctx context.Context, set api.MeshSettings) error {
	return m.writeAt(ctx).Post(ctx, "/v1/mesh", nil, set, nil)
}

// Status returns the leader's status of an app.
func (m *Mesh) Status(ctx context.Context, app string, hosts ...*Host) (topology.AppStatus, error) {
	var st topology.AppStatus
	err := m.Get(ctx, "/v1/status", url.Values{"app": {app}}, &st, hosts...)
	return st, err
}

// About returns the description of the mesh from the first host that answers.
func (m *Mesh) About(ctx context.Context, hosts ...*Host) (api.Mesh, error) {
	var about api.Mesh
	err := m.Get(ctx, "/v1/mesh", nil, &about, hosts...)
	return about, err
}

// Leader returns the host that leads, waiting for one for half a minute.
func (m *Mesh) Leader(hosts ...*Host) *Host {
	m.t.Helper()
	var about api.Mesh
	m.Await(30*time.Second, "find leader", func(ctx context.Context) (err error) {
		if about, err = m.About(ctx, hosts...); err == nil && about.Leader == "" {
			err = errors.New("none is known")
		}
		return err
	})
	return m.Host(about.Leader)
}

// AwaitMembers waits until every running agent lists n living hosts, both in its local view
// and in the leader's view.
func (m *Mesh) AwaitMembers(within time.Duration, n int) time.Duration {
	m.t.Helper()
	return m.Await(within, "members", func(ctx context.Context) error { return m.members(ctx, n) })
}

func (m *Mesh) members(ctx context.Context, n int) error {
	for _, h := range m.Up() {
		for _, path := range []string{"/v1/local/hosts", "/v1/hosts"} {
			if h.Worker() && path == "/v1/hosts" { // it lists only itself
				continue
			}
			var hosts []api.Host
			if err := m.Get(ctx, path, nil, &hosts, h); err != nil {
				return fmt.Errorf("%s: %w", h.Name, err)
			}
			if alive := statustext.CountAlive(hosts); alive != n {
				return fmt.Errorf("%s%s: %d alive of %+v", h.Name, path, alive, hosts)
			}
		}
	}
	return nil
}

// AwaitVoters waits until there are n voters who know it, and returns them.
func (m *Mesh) AwaitVoters(within time.Duration, n int) []string {
	m.t.Helper()
	var voters []string
	m.Await(within, fmt.Sprintf("%d voters", n), func(ctx context.Context) error {
		about, err := m.About(ctx)
		if voters = about.Voters; err == nil && len(voters) != n {
			err = fmt.Errorf("there are %v", voters)
		}
		return err
	})
	// A leader names new voters before their entries have reached them. If it died then, none would campaign.
	Sleep(10 * m.cfg.Latency)
	return voters
}

// AwaitReady waits until Ready succeeds, and returns how long that took.
func (m *Mesh) AwaitReady(within time.Duration, app string, count int) time.Duration {
	m.t.Helper()
	return m.Await(within, app+" ready", func(ctx context.Context) error { return m.Ready(ctx, app, count) })
}

// Ready returns an error unless the leader lists count copies, all ready, and the kernels run
// exactly these copies.
func (m *Mesh) Ready(ctx context.Context, app string, count int) error {
	st, err := m.Status(ctx, app)
	if err != nil {
		return err
	}
	if st.Ready != count || st.Want != count || len(st.Copies) != count {
		return fmt.Errorf("%d of %d ready, %d wanted: %+v", st.Ready, len(st.Copies), count, st)
	}
	running := m.History().Running(app)
	for _, c := range st.Copies {
		if !slices.ContainsFunc(running, func(s Span) bool { return s.Copy.String() == c.ID && s.Host == c.Host }) {
			return fmt.Errorf("%s does not run on %s: %v", c.ID, c.Host, running)
		}
	}
	if len(running) != count {
		return fmt.Errorf("%d run, want %d: %v", len(running), count, running)
	}
	return nil
}

// Gone returns an error while a deleted app still runs or has a status.
func (m *Mesh) Gone(ctx context.Context, app string) error {
	if running := m.History().Running(app); len(running) > 0 {
		return fmt.Errorf("still running: %v", running)
	}
	if _, err := m.Status(ctx, app); err == nil || api.CodeOf(err) != api.CodeNotFound {
		return fmt.Errorf("status of a deleted app: %w", errors.Join(err, errors.New("want not found")))
	}
	return nil
}
