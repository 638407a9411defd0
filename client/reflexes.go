package client

import (
	"context"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Reflexes lists the declared reflexes, which are self-healing rules.
func (c *Client) Reflexes(ctx context.Context) ([]api.Reflex, error) {
	return get[[]api.Reflex](ctx, c, "/v1/reflexes", nil)
}

// ReflexesOfHosts returns the state of a reflex on each host, or of all reflexes if name is empty. It asks all hosts, and
// needs no leader.
func (c *Client) ReflexesOfHosts(ctx context.Context, name string) (api.ReflexesOfHosts, error) {
	return get[api.ReflexesOfHosts](ctx, c, "/v1/reflexes/hosts", queryOf("name", name))
}

// TryReflexes returns what reflexes would do on each host if they were applied now. It declares nothing and takes no action,
// but it runs the commands of senses once.
func (c *Client) TryReflexes(ctx context.Context, req api.TrialRequest) (api.Trial, error) {
	return post[api.Trial](ctx, c, "/v1/reflexes/try", nil, req)
}

// DeleteReflex removes a standalone self-healing rule. It does not apply to rules that are part of an app's spec.
func (c *Client) DeleteReflex(ctx context.Context, name string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/reflexes/"+url.PathEscape(name)))
}

// DeleteSense removes a user-defined sense, which supplies measured values to self-healing rules.
func (c *Client) DeleteSense(ctx context.Context, name string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/senses/"+url.PathEscape(name)))
}
