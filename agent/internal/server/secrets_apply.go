package server

import (
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
)

// planSecretChanges returns the changes of secrets that a plan shows, and warnings about values that were not compared. Only a
// caller who may set the secrets learns whether a value differs, because others could test guesses.
func (s *secretsAPI) planSecretChanges(
	r *http.Request, st *state.State, req api.ApplyRequest, intents intent.Intents,
) (map[string]state.SecretValue, []string, error) {
	if _, foreign := forbiddenSecretValue(r, st, req.Secrets); foreign || len(req.Secrets) == 0 {
		return admit.PlannedSecrets(req, st, intents, nil)
	}
	_ = s.vault.Fetch(r.Context(), state.SecretsOf(st).Keys()) // on an error, a stored value that cannot be decrypted counts as changed
	return admit.PlannedSecrets(req, st, intents, s.vault.Equal)
}

// encryptChangedSecrets encrypts the secret values that an apply changes.
func (s *secretsAPI) encryptChangedSecrets(
	r *http.Request, state *state.State, req api.ApplyRequest, intents intent.Intents,
) (map[string]state.SecretValue, error) {
	if name, foreign := forbiddenSecretValue(r, state, req.Secrets); foreign {
		return nil, outOfScopeError(r, "apply the value of secret "+clip.Text(name))
	}
	values, _, err := s.planSecretChanges(r, state, req, intents)
	if err != nil || len(values) == 0 {
		return nil, err
	}
	sealer := sync.OnceValues(func() (secrets.Sealer, error) { return s.vault.Sealer(r.Context(), state) })
	for name, v := range values { // order does not matter
		if v.ID == "" {
			continue
		}
		by, err := sealer()
		if err == nil {
			v, err = by.Seal(name, v.Version, req.Secrets[name])
		}
		if err != nil {
			return nil, err
		}
		v.At = time.Now().Unix()
		values[name] = v
	}
	return values, nil
}
