// Package notifier sends the troubles of the mesh to the webhooks of its notify
// declarations. The leader sends all but one: a surviving Raft server sends the loss of the leader.
// Package alerts decides.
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

	"github.com/ganglion-mesh/ganglion/agent/alerts"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/internal/webhook"
)

// Config configures a Notifier. Every field but Guard is required.
type Config struct {
	Mesh   mesh.Membership
	Tags   *mesh.Tags
	Dialer mesh.Dialer
	// Secret decrypts a value of a secret. It needs no leader.
	Secret func(ctx context.Context, state *topology.State, name string, version int) ([]byte, error)
	// Read returns what the page would read from this leader. It reports false while the leader
	// waits for the reports of hosts.
	Read func(context.Context, *topology.State) (health.Input, bool)
	// Load and Save keep this host's own alerts, by declaration.
	Load   func() map[string][]topology.Alert
	Save   func(map[string][]topology.Alert) error
	Guard  *panics.Guard
	Logger *slog.Logger
}

// Notifier is the sender of one host. Its methods are safe for concurrent use.
type Notifier struct {
	cfg  Config
	send webhook.Sender
}

// New returns a Notifier. It starts nothing.
func New(cfg Config) *Notifier {
	return &Notifier{cfg, webhook.NewSender(func(ctx context.Context, _, addr string) (net.Conn, error) { return cfg.Dialer.Dial(ctx, addr) })}
}

// Test sends a test message to the webhook of a declaration, once.
func (n *Notifier) Test(ctx context.Context, state *topology.State, name string) error {
	x, ok := topology.NotifyOf(state, name)
	if !ok {
		return mesh.Rejection(topology.UnknownNotify("test", name))
	}
	err := n.post(ctx, state, x.Spec, func(spec intent.Notify) webhook.Message {
		if spec.Heartbeat != 0 {
			return alerts.Heartbeat(state.MeshName(), spec, time.Now())
		}
		return alerts.Test(state.MeshName(), spec, time.Now())
	})
	if err != nil {
		return api.Errorf(api.CodeRejected, "test notify %s: %v", name, err)
	}
	return nil
}

// deliver posts the alerts that are due, and paces the next post.
func (n *Notifier) deliver(ctx context.Context, state *topology.State, spec intent.Notify, t *alerts.Tracker, due []topology.Alert) error {
	err := n.post(ctx, state, spec, func(spec intent.Notify) webhook.Message { return alerts.Message(state.MeshName(), spec, due) })
	t.Posted(time.Now(), time.Duration(spec.After), err == nil)
	if err == nil {
		n.cfg.Logger.Info("message sent to a webhook", "notify", spec.Name, "troubles", len(due))
	} else if ctx.Err() == nil {
		n.cfg.Logger.Warn("send a message to a webhook", "notify", spec.Name, "error", err)
	}
	return err
}

// post sends one message. Its error holds no part of the address.
func (n *Notifier) post(ctx context.Context, state *topology.State, spec intent.Notify, message func(intent.Notify) webhook.Message) (err error) {
	var value []byte
	if spec.URLSecret != "" {
		secret, _ := topology.SecretsOf(state).Get(spec.URLSecret)
		if value, err = n.cfg.Secret(ctx, state, spec.URLSecret, secret.Current); err != nil {
			return err
		}
	}
	u, err := spec.Webhook(string(value))
	if err != nil {
		return err
	}
	spec.Format = spec.FormatFor(u)
	if err := n.send.Post(ctx, u.String(), message(spec)); err != nil {
		return fmt.Errorf("host %s posts to the webhook: %s", n.cfg.Mesh.Self.Name, cause(err))
	}
	return nil
}

// cause describes a failed post in fixed words. The error itself may quote the address, and so may
// the body of an answer.
func cause(err error) string {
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

// every returns how often to look at the mesh for some declarations.
func every(list []topology.Notify) time.Duration {
	after := time.Hour
	for _, x := range list {
		after = min(after, x.Spec.After.Std(), cmp.Or(x.Spec.Heartbeat.Std(), after))
	}
	return alerts.Every(after)
}

// follow returns the value in known of each declaration, or a new one.
func follow[T any](known map[string]*T, list []topology.Notify) map[string]*T {
	out := map[string]*T{}
	for _, x := range list {
		if out[x.Spec.Name] = known[x.Spec.Name]; out[x.Spec.Name] == nil {
			out[x.Spec.Name] = new(T)
		}
	}
	return out
}
