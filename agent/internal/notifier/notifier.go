// Package notifier sends the troubles of the mesh to the webhooks of its notify declarations. The leader sends all troubles
// except the loss of the leader, which a surviving Raft server sends. Package alerts decides what to send and when.
package notifier

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/webhook"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/alerts"
)

// Config configures a Notifier. Every field but Guard is required.
type Config struct {
	Mesh   mesh.Membership
	Tags   *mesh.Tags
	Dialer mesh.Dialer
	// Secret decrypts a value of a secret. It needs no leader.
	Secret func(ctx context.Context, state *state.State, name string, version int) ([]byte, error)
	// Read returns the state of the mesh as the dashboard would read it from this leader. It returns false while the leader
	// still waits for the hosts' reports.
	Read func(context.Context, *state.State) (troubles.Input, bool)
	// Load and Save persist the alerts that this host sends without a leader, by notify declaration.
	Load   func() map[string][]state.Alert
	Save   func(map[string][]state.Alert) error
	Guard  *panics.Guard
	Logger *slog.Logger
}

// Notifier sends one host's webhook messages. Its methods are safe for concurrent use.
type Notifier struct {
	cfg  Config
	send webhook.Sender
}

// New returns a Notifier. It starts nothing.
func New(cfg Config) *Notifier {
	return &Notifier{cfg, webhook.NewSender(func(ctx context.Context, _, addr string) (net.Conn, error) { return cfg.Dialer.Dial(ctx, addr) })}
}

// Test sends one test message to the webhook of the named notify block.
func (n *Notifier) Test(ctx context.Context, st *state.State, name string) error {
	x, ok := state.NotifyOf(st, name)
	if !ok {
		return mesh.Rejection(state.UnknownNotify("test", name))
	}
	err := n.post(ctx, st, x.Spec, func(spec intent.Notify) webhook.Message {
		if spec.Heartbeat != 0 {
			return alerts.Heartbeat(st.MeshName(), spec, time.Now())
		}
		return alerts.Test(st.MeshName(), spec, time.Now())
	})
	if err != nil {
		return api.Errorf(api.CodeRejected, "test notify %s: %v", name, err)
	}
	return nil
}

// deliver posts the alerts that are due, and paces the next post.
func (n *Notifier) deliver(ctx context.Context, st *state.State, spec intent.Notify, t *alerts.Tracker, due []state.Alert) error {
	// Another notify block already sends these alerts to the same webhook. Mark them as sent, so that they are not repeated
	// if that block is deleted.
	if x, _ := state.NotifyOf(st, spec.Name); x.IsDuplicateWebhook(st) {
		t.ScheduleNextPost(time.Now(), time.Duration(spec.After), true)
		return nil
	}
	err := n.post(ctx, st, spec, func(spec intent.Notify) webhook.Message { return alerts.Message(st.MeshName(), spec, due) })
	t.ScheduleNextPost(time.Now(), time.Duration(spec.After), err == nil)
	if err == nil {
		n.cfg.Logger.Info("message sent to a webhook", "notify", spec.Name, "troubles", len(due))
	} else if ctx.Err() == nil {
		n.cfg.Logger.Warn("send a message to a webhook", "notify", spec.Name, "error", err)
	}
	return err
}

// post sends one message to the webhook of spec. Its error contains no part of the URL, which may be secret.
func (n *Notifier) post(ctx context.Context, state *state.State, app intent.Notify, message func(intent.Notify) webhook.Message) (err error) {
	value, err := n.secretValue(ctx, state, app.URLSecret)
	if err != nil {
		return err
	}
	u, err := app.Webhook(string(value))
	if err != nil {
		return err
	}

	app.Format = spec.NotifyFormat(app, u)
	m := message(app)
	headers, err := n.secretValue(ctx, state, app.HeadersSecret)
	if err != nil {
		return err
	}
	if err := m.AddHeaders(string(headers)); err != nil {
		return fmt.Errorf("secret %s: %w", app.HeadersSecret, err)
	}

	if err := n.send.Post(ctx, u.String(), m); err != nil {
		return fmt.Errorf("host %s posts to the webhook: %s", n.cfg.Mesh.Self.Name, describePostError(err))
	}
	return nil
}

// secretValue returns the current value of a secret, or nil for an empty name.
func (n *Notifier) secretValue(ctx context.Context, st *state.State, name string) ([]byte, error) {
	if name == "" {
		return nil, nil
	}
	secret, _ := state.SecretsOf(st).Get(name)
	return n.cfg.Secret(ctx, st, name, secret.Current)
}

// describePostError describes a failed post in fixed words, because the error itself or the response body may quote the
// secret URL.
func describePostError(err error) string {
	if r, ok := errors.AsType[*webhook.Refusal](err); ok {
		answer := fmt.Sprintf("it answers %d %s", r.Code, http.StatusText(r.Code))
		switch {
		case r.Code/100 == 3:
			return answer + "; redirects are not followed, so declare the final address"
		case webhook.Transient(err):
			return answer
		case r.Code == http.StatusBadRequest || r.Code == http.StatusUnsupportedMediaType || r.Code == http.StatusUnprocessableEntity:
			return answer + "; check the format"
		}
		return answer + "; check the address"
	}

	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return "its name cannot be resolved"
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "its certificate is not valid on this host"
	}
	if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() {
		return "it does not answer within " + webhook.Timeout.String()
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	return "the connection has failed"
}

// alertPollInterval returns how often to look for troubles in the mesh. It follows from the shortest alert delay or heartbeat
// interval among the given webhooks.
func alertPollInterval(list []state.Notify) time.Duration {
	after := time.Hour
	for _, x := range list {
		after = min(after, x.Spec.After.Std(), cmp.Or(x.Spec.Heartbeat.Std(), after))
	}
	return alerts.CheckInterval(after)
}

// keepEntryPerNotify returns a map with exactly one entry for each notify block, keyed by name. Existing entries are reused,
// and missing ones are allocated.
func keepEntryPerNotify[T any](existing map[string]*T, list []state.Notify) map[string]*T {
	out := map[string]*T{}
	for _, x := range list {
		if out[x.Spec.Name] = existing[x.Spec.Name]; out[x.Spec.Name] == nil {
			out[x.Spec.Name] = new(T)
		}
	}
	return out
}
