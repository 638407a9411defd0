package client

import (
	"context"
	"fmt"
	"iter"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Local groups the calls that concern only the agent's own host. They need no leader. A client that knows several hosts
// sends them only to the first one, or to the host given to ganglion login. The methods Hosts, Freeze and Sets are
// exceptions: they describe the whole mesh, so any host may answer them.
type Local struct{ client *Client }

// Local returns the part of the API that concerns only the connected agent's host.
func (c *Client) Local() Local { return Local{c} }

// Apps returns the status of the host's copies of an app, or of all apps for "".
func (l Local) Apps(ctx context.Context, app string) ([]AppStatus, error) {
	return get[[]AppStatus](ctx, l.client, "/v1/local/status", queryOf("app", app))
}

// Control stops, starts or restarts the host's copies of an app, or one of them. It returns the
// name of the host. A stop returns when the processes have ended.
func (l Local) Control(ctx context.Context, verb Verb, target string) (host string, err error) {
	if err := verb.validate(target); err != nil {
		return "", err
	}
	app, query := splitTarget(target)
	v, err := post[api.Version](ctx, l.client, "/v1/local/apps/"+url.PathEscape(app)+"/"+string(verb), query, nil)
	if err != nil || verb != Stop {
		return v.Host, err
	}

	g := controlCondition(Stop, target, api.ApplyResponse{})
	g.source = fromLocalHost
	if _, err := l.client.awaitCondition(ctx, g, g.limit); err != nil {
		return v.Host, fmt.Errorf("stop %s on host %s: %w", target, v.Host, err)
	}
	return v.Host, nil
}

// Logs is Client.Logs for the host's copies. It follows only a single copy.
func (l Local) Logs(ctx context.Context, target string, o LogOptions) iter.Seq2[api.LogChunk, error] {
	if o.Run != nil {
		target = o.Run.Copy
	}
	app, n, _ := strings.Cut(target, "/")
	route := strings.TrimSuffix("/v1/local/logs/"+url.PathEscape(app)+"/"+url.PathEscape(n), "/")
	return l.client.streamLogs(ctx, logFollower(route, o.toQuery(), o))
}

// Runs is Client.Runs for the host's copies.
func (l Local) Runs(ctx context.Context, target string, last int) (list []api.Run, missing []string, err error) {
	return l.client.listRuns(ctx, "/v1/local/runs/", target, last)
}

// Events is Client.Events for the events that this host has recorded.
func (l Local) Events(ctx context.Context, o EventOptions) iter.Seq2[Event, error] {
	return l.client.streamEvents(ctx, "/v1/local/events", o)
}

// Hosts lists the hosts as this host's gossip sees them.
func (l Local) Hosts(ctx context.Context) ([]api.Host, error) {
	return get[[]api.Host](ctx, l.client, "/v1/local/hosts", nil)
}

// Services returns the service addresses and backends that this host currently uses for load balancing.
func (l Local) Services(ctx context.Context) (api.Services, error) {
	return get[api.Services](ctx, l.client, "/v1/local/services", nil)
}

// Freeze returns the freeze of automatic actions as this host knows it.
func (l Local) Freeze(ctx context.Context) (api.FreezeState, error) {
	return get[api.FreezeState](ctx, l.client, "/v1/local/freeze", nil)
}

// ReflexVars lists the variables that reflexes can read on the host, with their values.
func (l Local) ReflexVars(ctx context.Context) ([]api.ReflexVar, error) {
	return get[[]api.ReflexVar](ctx, l.client, "/v1/local/reflexes/vars", nil)
}

// Reflexes returns the state of a reflex on the host, or of all for "".
func (l Local) Reflexes(ctx context.Context, name string) ([]api.LocalReflex, error) {
	return get[[]api.LocalReflex](ctx, l.client, "/v1/local/reflexes", queryOf("name", name))
}

// MuteReflex keeps reflexes from acting on the host for a duration. A duration of 0 unmutes them.
func (l Local) MuteReflex(ctx context.Context, req api.ReflexMute) error {
	return errorOnly(postOnce[ignoredBody](ctx, l.client, "/v1/local/reflexes/mute", req))
}

// ResetReflex clears the back-off delay of a self-healing rule on this host.
func (l Local) ResetReflex(ctx context.Context, req api.ReflexAbout) error {
	return errorOnly(postOnce[ignoredBody](ctx, l.client, "/v1/local/reflexes/reset", req))
}
