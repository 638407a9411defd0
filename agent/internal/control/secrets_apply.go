package control

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
)

// planSecretChanges returns the changes of secrets that a request makes, and warnings about values that were not compared. Only a
// caller who may set the secrets learns whether a value differs, because others could test guesses.
func (ctl *Control) planSecretChanges(
	ctx context.Context, caller rights.Caller, st *state.State, req api.ApplyRequest, intents intent.Intents,
) (map[string]state.SecretValue, []string, error) {
	if _, foreign := caller.ForbiddenSecretValue(st, req); foreign || len(req.Secrets) == 0 {
		return admit.PlannedSecrets(req, st, intents, nil)
	}
	_ = ctl.cfg.Vault.Fetch(ctx, state.SecretsOf(st).Keys()) // on an error, a stored value that cannot be decrypted counts as changed
	return admit.PlannedSecrets(req, st, intents, ctl.cfg.Vault.Equal)
}

// encryptSecrets replaces the new values among the planned ones by their encrypted form.
func (ctl *Control) encryptSecrets(ctx context.Context, state *state.State, planned map[string]state.SecretValue, plain map[string][]byte) error {
	sealer := sync.OnceValues(func() (secrets.Sealer, error) { return ctl.cfg.Vault.Sealer(ctx, state) })
	for name, v := range planned { // order does not matter
		if v.ID == "" {
			continue
		}
		by, err := sealer()
		if err == nil {
			v, err = by.Seal(name, v.Version, plain[name])
		}
		if err != nil {
			return err
		}
		v.At = time.Now().Unix()
		planned[name] = v
	}
	return nil
}
