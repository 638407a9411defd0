package server

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// secretsAPI sets, lists and deletes secrets for users, and serves keys and values to agents.
type secretsAPI struct {
	self  *mesh.Self
	raft  *mesh.LocalRaftServer
	vault *secrets.Vault
}

func newSecretsAPI(cfg *Config) *secretsAPI {
	return &secretsAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, vault: cfg.Vault}
}

// getSecrets lists the secrets, without values. An operator who is limited to some apps sees only those that the apps use.
func (s *secretsAPI) getSecrets(r *http.Request, _ []byte) (any, error) {
	st, err := s.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}

	rights, uses, out := rightsOf(r), state.SecretUses(st), []api.Secret{}
	for _, x := range state.SecretsOf(st).UserDefined() {
		v, _ := x.Value(x.Current)
		line := api.Secret{
			Name: x.Name, Version: x.Current, Set: time.Unix(v.At, 0).UTC(),
			Generated: v.Generated, Lost: !s.vault.Readable(v), UsedBy: []api.SecretUse{},
		}
		if line.OfSet = x.Owner(); x.Until != 0 {
			line.Until = time.Unix(x.Until, 0).UTC()
		}
		for _, use := range uses[x.Name] {
			if rights.Covers(use.App) {
				line.UsedBy = append(line.UsedBy, api.SecretUse(use))
			}
		}
		for _, v := range x.Values {
			if v.Until != 0 {
				line.Earlier = append(line.Earlier, api.EarlierValue{Version: v.Version, Until: time.Unix(v.Until, 0).UTC()})
			}
		}
		if !rights.Scoped() {
			line.BackupTargets, line.DNSHook = state.TargetsUsing(st, x.Name), state.DNSHookUsesSecret(st, x.Name)
			line.Notifies = state.NotifiesUsing(st, x.Name)
		}
		if !rights.Scoped() || len(line.UsedBy) > 0 {
			out = append(out, line)
		}
	}
	return out, nil
}

// postSecret sets the current value of a secret, and rolls it out to the apps that use it.
func (s *secretsAPI) postSecret(r *http.Request, body []byte) (any, error) {
	name := r.PathValue("name")
	req, err := decodeSecret(name, body)
	if err != nil {
		return nil, err
	}
	st, err := s.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}

	st = withDraft(r.Context(), st)
	old, exists := state.SecretsOf(st).Get(name)
	resp := api.SetSecretResponse{ApplyResponse: api.ApplyResponse{Revision: st.Revision(), Changes: []intent.Change{}, Versions: map[string]string{}}}
	if v, _ := old.Value(old.Current); exists && req.IfMissing && v.Key != "" {
		resp.Version, resp.Kept = old.Current, true
		return resp, nil
	}

	value, err := s.nextSecretValue(r, st, name, req)
	if err != nil {
		return nil, err
	}
	cmd := state.PutSecret{Name: name, Value: value}
	if !req.NoRollout {
		cmd = state.NewPutSecret(st, name, value)
	}
	if resp.Kept = value.Version == old.Current && len(cmd.Apps) == 0; resp.Kept {
		resp.Version = old.Current
		return resp, nil
	}

	res, err := commit(r, s.raft, state.Command{PutSecret: &cmd})
	if err != nil {
		return nil, err
	}
	if resp.Revision, resp.Version = res.Revision, value.Version; res.Repeated { // a retried request: the state read above already has the change
		resp.Version, cmd = old.Current, state.PutSecret{}
	}
	resp.Changes = append(resp.Changes, cmd.Changes(st)...)
	if value.Version != old.Current && !req.Rollback {
		resp.BackupWarnings = admit.PasswordWarnings(st, name)
	}
	for app, version := range cmd.Apps {
		resp.Versions[app] = version
	}
	return resp, nil
}

// decodeSecret reads a SetSecretRequest. No error quotes the body.
func decodeSecret(name string, body []byte) (req api.SetSecretRequest, err error) {
	if err := syntax.CheckName(name); err != nil {
		return req, api.Errorf(api.CodeInvalid, "set secret: %v", err)
	}
	if !json.Valid(body) || Decode(body, &req) != nil {
		return req, api.Errorf(api.CodeInvalid, `set secret %s: want a JSON object with "value" in base64, or "generate" or "rollback"`, name)
	}
	switch given := len(req.Value) > 0; {
	case given == (req.Generate || req.Rollback), req.Generate && req.Rollback:
		return req, api.Errorf(api.CodeInvalid, `set secret %s: want exactly one of "value", "generate" and "rollback"; a value is not empty`, name)
	case len(req.Value) > state.MaxSecretBytes:
		return req, api.Errorf(api.CodeInvalid, "set secret %s: the value has %d bytes, the limit is %d", name, len(req.Value), state.MaxSecretBytes)
	}
	return req, nil
}

// nextSecretValue returns the value that a request makes current.
func (s *secretsAPI) nextSecretValue(r *http.Request, st *state.State, name string, req api.SetSecretRequest) (state.SecretValue, error) {
	old, exists := state.SecretsOf(st).Get(name)
	current, _ := old.Value(old.Current)
	target, kept := old.Value(cmp.Or(req.To, old.Previous()))
	switch {
	case req.Rollback && !exists:
		return state.SecretValue{}, api.Errorf(api.CodeNotFound, "roll back secret %s: there is no such secret (ganglion secret list)", name)
	case req.Rollback && !kept && req.To != 0:
		return state.SecretValue{}, api.Errorf(api.CodeRejected, "roll back secret %s: v%d is not kept (ganglion secret list)", name, req.To)
	case req.Rollback && !kept:
		return state.SecretValue{}, api.Errorf(api.CodeRejected,
			"roll back secret %s: no value before v%d is kept; set the value that you want", name, old.Current)
	case req.Rollback:
		return state.SecretValue{Version: target.Version}, nil
	case req.Generate:
		req.Value = randomValue()
	case exists && s.vault.Equal(name, current, req.Value):
		return state.SecretValue{Version: old.Current}, nil
	}

	sealer, err := s.vault.Sealer(r.Context(), st)
	if err != nil {
		return state.SecretValue{}, err
	}
	value, err := sealer.Seal(name, old.Last+1, req.Value)
	value.Generated, value.At = req.Generate, time.Now().Unix()
	return value, err
}

// randomValue returns 32 random letters and digits, which need no quoting in a URL or a shell. They
// hold 160 bits.
func randomValue() []byte { return []byte(rand.Text() + rand.Text())[:32] }

func (s *secretsAPI) deleteSecret(r *http.Request, _ []byte) (any, error) {
	res, err := commit(r, s.raft, state.Command{DeleteSecret: &state.DeleteSecret{Name: r.PathValue("name")}})
	return api.ApplyResponse{Revision: res.Revision}, err
}

// postValues returns the values of the secrets that the calling host's copies use.
func (s *secretsAPI) postValues(r *http.Request, body []byte) (any, error) {
	var req peerapi.SecretValuesRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	if c, err := callerOf(r); err != nil || !c.isHost(req.Host) {
		return nil, api.Errorf(api.CodeDenied, "read secrets of host %s: only its own agent may", clip.Text(req.Host))
	}
	return s.vault.Values(r.Context(), req.Host, req.Wanted)
}

// postKeys gives another Raft server the keys with which secrets are encrypted.
func (s *secretsAPI) postKeys(r *http.Request, body []byte) (any, error) {
	var req peerapi.SecretKeysRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	return s.vault.Share(mesh.CertID(r.TLS.PeerCertificates[0]), req)
}

// maxKeyIDs bounds the keys that one request makes a voter fetch.
const maxKeyIDs = 16

// postFetchKeys has this voter fetch the keys that encrypt secrets, and answers once it has them.
func (s *secretsAPI) postFetchKeys(r *http.Request, body []byte) (any, error) {
	var req peerapi.FetchSecretKeys
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	node := s.raft.Node()
	switch {
	case len(req.IDs) > maxKeyIDs:
		return nil, api.Errorf(api.CodeInvalid, "fetch the keys of secrets: %d keys, the limit is %d", len(req.IDs), maxKeyIDs)
	case node == nil || !mesh.HasRecentLeaderContact(node.Status()):
		return nil, api.Errorf(api.CodeNoLeader, "fetch the keys of secrets at %s: it is not a voter in contact with the leader", s.self.Name)
	case len(req.IDs) == 0:
		req.IDs = state.SecretsOf(node.State()).Keys()
	}
	if err := s.vault.Fetch(r.Context(), req.IDs); err != nil {
		return nil, api.Errorf(api.CodeRejected, "host %s: %v", s.self.Name, err)
	}
	return nil, nil
}

// restoreSecrets prepares the secrets of a snapshot for a restore: those that the mesh lacks are re-encrypted with its
// current key. It returns the resulting restore command, and the names of the secrets that could not be decrypted.
func (s *secretsAPI) restoreSecrets(r *http.Request, st *state.State, req wire.RestoreRequest) (state.Restore, []string, error) {
	if len(req.Restore.Secrets) == 0 {
		return req.Restore, nil, nil
	}
	if err := s.vault.Fetch(r.Context(), state.SecretsOf(st).Keys()); err != nil && !secrets.IsLost(err) {
		return req.Restore, nil, api.Errorf(api.CodeNoLeader, "restore: %v; nothing was changed; try again when all voters answer", err)
	}
	sealer, err := s.vault.Sealer(r.Context(), st)
	if err != nil {
		return req.Restore, nil, err
	}
	restore, lost := req.Restore.WithSecrets(st, s.vault.Readable, s.vault.Reseal(sealer, req.SecretKeys))
	return restore, lost, nil
}
