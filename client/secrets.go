package client

import (
	"context"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Secrets lists the secrets and the apps that use them. The secret values themselves can never be read back through the API.
func (c *Client) Secrets(ctx context.Context) ([]api.Secret, error) {
	return get[[]api.Secret](ctx, c, "/v1/secrets", nil)
}

// SetSecret sets, generates or rolls back the value of a secret. Each app that declares the secret
// gets a new version. Generate keeps the value of a secret that exists, unless Replace is set.
func (c *Client) SetSecret(ctx context.Context, name string, req api.SetSecretRequest) (*Change[api.SetSecretResponse], error) {
	send := func(req api.SetSecretRequest) (api.SetSecretResponse, error) {
		return sendAccepting(req.Accept, func(accept []api.RiskKind) (api.SetSecretResponse, error) {
			req.Accept = accept
			return postOnce[api.SetSecretResponse](ctx, c, "/v1/secrets/"+url.PathEscape(name), req)
		})
	}

	if req.Project != "" {
		sets, err := get[api.Sets](ctx, c, "/v1/sets", queryOf("able", "true"))
		if err != nil {
			return nil, err
		}
		if sets.Level < state.WriterLevel { // a voter of 0.6 cannot store the project
			req.Project = ""
		}
	}

	// A leader of 0.6 refuses the key "replace", and replaces a value unless it gets "if_missing".
	first := req
	if req.Generate && !req.IfMissing {
		first.Replace, first.IfMissing = false, !req.Replace
	}
	resp, err := send(first)
	if err == nil && resp.Kept && req.Replace {
		resp, err = send(req)
	}
	return newChange(c, resp, err, secretRolloutCondition(resp.Versions))
}

// RollOutSecrets gives each app the current values of these secrets in one new version. Call it after several SetSecret
// calls with NoRollout, such as for a certificate and its key.
func (c *Client) RollOutSecrets(ctx context.Context, names ...string) (*Change[api.ApplyResponse], error) {
	resp, err := postOnce[api.ApplyResponse](ctx, c, "/v1/secret-rollout", api.SecretRolloutRequest{Names: names})
	return newChange(c, resp, err, secretRolloutCondition(resp.Versions))
}

func secretRolloutCondition(versionByApp map[string]string) waitCondition {
	g := rolloutCondition(versionByApp, 10*time.Minute)
	g.judge = func(_ context.Context, list []AppStatus) progressVerdict {
		return judgeSecretRollout(versionByApp, list)
	}
	return g
}

// judgeSecretRollout checks the rollout of a secret for the apps that run. A stopped app gets the value at its next start.
func judgeSecretRollout(versions map[string]string, list []AppStatus) progressVerdict {
	running := map[string]string{}
	for _, st := range list {
		if version, ok := versions[st.App]; ok && st.State != topology.AppStopped {
			running[st.App] = version
		}
	}
	return judgeRollout(running, list).toleratingUnplacedCopies(running, list) // a new value cannot leave a copy without a place
}

// DeleteSecret deletes a secret that no app uses.
func (c *Client) DeleteSecret(ctx context.Context, name string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/secrets/"+url.PathEscape(name)))
}
