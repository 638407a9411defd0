package client

import (
	"context"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Secrets lists the secrets and the apps that use them. No call returns a value.
func (c *Client) Secrets(ctx context.Context) ([]api.Secret, error) {
	list, err := get[[]api.Secret](ctx, c, "/v1/secrets", nil)
	return list, knownRoute(err)
}

// SetSecret sets, generates or rolls back the value of a secret. Each app that declares the secret
// gets a new version.
func (c *Client) SetSecret(ctx context.Context, name string, req api.SetSecretRequest) (*Change[api.SetSecretResponse], error) {
	resp, err := postOnce[api.SetSecretResponse](ctx, c, "/v1/secrets/"+url.PathEscape(name), req)
	return newChange(c, resp, knownRoute(err), secretRollout(resp.Versions))
}

// RollOutSecrets gives each app the current values of these secrets in one version. It follows
// calls of SetSecret with NoRollout, as for a certificate and its key.
func (c *Client) RollOutSecrets(ctx context.Context, names ...string) (*Change[api.ApplyResponse], error) {
	resp, err := postOnce[api.ApplyResponse](ctx, c, "/v1/secret-rollout", api.SecretRolloutRequest{Names: names})
	return newChange(c, resp, knownRoute(err), secretRollout(resp.Versions))
}

func secretRollout(versions map[string]string) goal {
	g := rollout(versions, 10*time.Minute)
	g.judge = func(_ context.Context, list []AppStatus) verdict { return secretRolledOut(versions, list) }
	return g
}

// secretRolledOut is applied for the apps that run. A stopped app gets the value at its next start.
func secretRolledOut(versions map[string]string, list []AppStatus) verdict {
	running := map[string]string{}
	for _, st := range list {
		if version, ok := versions[st.App]; ok && st.State != topology.AppStopped {
			running[st.App] = version
		}
	}
	v := applied(running, list)
	v.shortfall = nil // copies without a host are no fault of the value
	return v
}

// DeleteSecret deletes a secret that no app uses.
func (c *Client) DeleteSecret(ctx context.Context, name string) error {
	return knownRoute(errOf(remove[ignored](ctx, c, "/v1/secrets/"+url.PathEscape(name))))
}
