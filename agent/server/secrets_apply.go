package server

import (
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/secrets"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// planned returns the secrets of a plan. Only a caller who may set secrets learns whether a value
// differs, because others could test guesses.
func (s *secretsAPI) planned(r *http.Request, state *topology.State, req api.ApplyRequest, in intent.Intents) (map[string]topology.SecretValue, []string, error) {
	if _, foreign := foreignValue(r, state, req.Secrets); foreign || len(req.Secrets) == 0 {
		return req.PlannedSecrets(state, in, nil)
	}
	_ = s.vault.Fetch(r.Context(), topology.SecretsOf(state).Keys()) // a value without a key counts as changed
	return req.PlannedSecrets(state, in, s.vault.Equal)
}

// sealed returns the secrets of an apply.
func (s *secretsAPI) sealed(r *http.Request, state *topology.State, req api.ApplyRequest, in intent.Intents) (map[string]topology.SecretValue, error) {
	if name, foreign := foreignValue(r, state, req.Secrets); foreign {
		return nil, outOfScope(r, "apply the value of secret "+clip.Text(name))
	}
	values, _, err := s.planned(r, state, req, in)
	if err != nil || len(values) == 0 {
		return nil, err
	}
	sealer := sync.OnceValues(func() (secrets.Sealer, error) { return s.sealer(r, state) })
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
