package control

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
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

// listSecrets lists the secrets, without values. An operator who is limited to some apps sees only those that the apps use,
// and those of its projects.
func (ctl *Control) listSecrets(ctx context.Context, tx *transaction, _ None) ([]api.Secret, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}

	has, uses, out := tx.caller.Rights(), state.SecretUses(st), []api.Secret{}
	names := rights.NamesOf(tx.caller.Operator, st)
	for _, x := range state.SecretsOf(st).UserDefined() {
		v, _ := x.Value(x.Current)
		line := api.Secret{
			Name: x.Name, Project: x.Set, Version: x.Current, Set: time.Unix(v.At, 0).UTC(),
			Generated: v.Generated, Lost: !ctl.cfg.Vault.Readable(v), UsedBy: []api.SecretUse{},
		}
		if line.OfSet = x.Owner(); x.Until != 0 {
			line.Until = time.Unix(x.Until, 0).UTC()
		}
		for _, use := range uses[x.Name] {
			if has.Covers(use.App) {
				line.UsedBy = append(line.UsedBy, api.SecretUse(use))
			}
		}
		for _, v := range x.Values {
			if v.Until != 0 {
				line.Earlier = append(line.Earlier, api.EarlierValue{Version: v.Version, Until: time.Unix(v.Until, 0).UTC()})
			}
		}
		if !has.Scoped() {
			line.BackupTargets, line.DNSHook = state.TargetsUsing(st, x.Name), state.DNSHookUsesSecret(st, x.Name)
			line.Notifies = state.NotifiesUsing(st, x.Name)
		}
		if !has.Scoped() || len(line.UsedBy) > 0 || names.OwnsSecret(x) {
			out = append(out, line)
		}
	}
	return out, nil
}

// setSecret sets the current value of a secret, and rolls it out to the apps that use it.
func (ctl *Control) setSecret(ctx context.Context, tx *transaction, req Named[api.SetSecretRequest]) (api.SetSecretResponse, error) {
	name := req.Name
	st, project, err := readForSecret(ctx, tx, name, req.Body)
	if err != nil {
		return api.SetSecretResponse{}, err
	}

	old, exists := state.SecretsOf(st).Get(name)
	resp := api.SetSecretResponse{ApplyResponse: api.ApplyResponse{Revision: st.Revision(), Changes: []intent.Change{}, Versions: map[string]string{}}}
	current, _ := old.Value(old.Current)
	if keeps := req.Body.IfMissing || req.Body.Generate && !req.Body.Replace; exists && keeps && current.Key != "" {
		resp.Version, resp.Kept = old.Current, true
		return resp, nil
	}

	value, err := ctl.nextSecretValue(ctx, st, name, req.Body)
	if err != nil {
		return api.SetSecretResponse{}, err
	}
	cmd := state.PutSecret{Name: name, Value: value}
	if !req.Body.NoRollout {
		cmd = state.NewPutSecret(st, name, value)
	}
	cmd.Set = project
	if resp.Kept = value.Version == old.Current && len(cmd.Apps) == 0; resp.Kept {
		resp.Version = old.Current
		return resp, nil
	}

	if len(req.Body.Value) > 0 && value.Version != old.Current && current.Generated && ctl.cfg.Vault.Readable(current) {
		resp.AddRisks(api.Accepting(generatedSecretRisks(st, name), req.Body.Accept, false)...)
	}
	if err := api.Refusal("set secret "+name, resp.Risks); err != nil {
		return api.SetSecretResponse{}, err
	}

	res, err := tx.commit(ctx, state.Command{PutSecret: &cmd})
	if err != nil {
		return api.SetSecretResponse{}, err
	}
	if resp.Revision, resp.Version = res.Revision, value.Version; res.Repeated { // a retried request: the state read above already has the change
		resp.Version, cmd = old.Current, state.PutSecret{}
	}
	resp.Changes = append(resp.Changes, cmd.Changes(st)...)
	if value.Version != old.Current && !req.Body.Rollback {
		resp.AddRisks(api.NewRisks(api.RiskBackupSetup, "", admit.PasswordWarnings(st, name)...)...)
	}
	for app, version := range cmd.Apps {
		resp.Versions[app] = version
	}
	return resp, nil
}

// readForSecret returns the state for a request to set a secret, if the caller may, and the project to record for the secret.
// That record keeps a project whose name overlaps from taking the value for its own.
func readForSecret(ctx context.Context, tx *transaction, name string, req api.SetSecretRequest) (_ *state.State, project string, _ error) {
	st, err := tx.read(ctx)
	if err != nil {
		return nil, "", err
	}
	verb := "set"
	if req.Rollback {
		verb = "roll back"
	}
	if err := tx.caller.CheckSecretChange(st, verb, req.Project, name); err != nil {
		return nil, "", err
	}
	if err := checkSecretRequest(name, req); err != nil {
		return nil, "", err
	}

	old, _ := state.SecretsOf(st).Get(name)
	switch {
	case req.Project != "" && (syntax.CheckName(req.Project) != nil || !rights.HasProjectPrefix(req.Project, name)):
		return nil, "", api.Errorf(api.CodeInvalid, "%s secret %s: the name does not begin with project %q", verb, name, clip.Text(req.Project))
	case req.Project != "" && old.Set != "" && old.Set != req.Project:
		return nil, "", api.Errorf(api.CodeRejected, "%s secret %s for project %s: it belongs to project %s; choose another name, or delete that secret",
			verb, name, req.Project, old.Set)
	case req.Rollback, st.FeatureLevel() < state.WriterLevel && !tx.caller.Rights().Scoped():
		return st, "", nil
	}
	return st, cmp.Or(req.Project, rights.NamesOf(tx.caller.Operator, st).ProjectOf(name)), nil
}

// generatedSecretRisks returns the risk of replacing a generated value that apps use. Nobody has seen that value, so nobody
// could type it in again.
func generatedSecretRisks(st *state.State, name string) []api.Risk {
	var users []string
	for _, use := range state.SecretUses(st)[name] {
		users = append(users, use.App)
	}
	if len(users) == 0 {
		return nil
	}
	return api.NewRisks(api.RiskGeneratedSecret, "", name+" was generated and is used by "+state.Clip(strings.Join(slices.Compact(users), ", "))+
		"; a database keeps its old password, and encrypted data needs its old key")
}

// checkSecretRequest validates a request to set a secret. No error quotes the value.
func checkSecretRequest(name string, req api.SetSecretRequest) error {
	if err := syntax.CheckName(name); err != nil {
		return api.Errorf(api.CodeInvalid, "set secret: %v", err)
	}
	switch given := len(req.Value) > 0; {
	case given == (req.Generate || req.Rollback), req.Generate && req.Rollback:
		return api.Errorf(api.CodeInvalid, `set secret %s: want exactly one of "value", "generate" and "rollback"; a value is not empty`, name)
	case len(req.Value) > state.MaxSecretBytes:
		return api.Errorf(api.CodeInvalid, "set secret %s: the value has %d bytes, the limit is %d", name, len(req.Value), state.MaxSecretBytes)
	case req.Replace && (!req.Generate || req.IfMissing):
		return api.Errorf(api.CodeInvalid, `set secret %s: "replace" needs "generate", and excludes "if_missing"`, name)
	}
	return api.CheckAccept(req.Accept)
}

// nextSecretValue returns the value that a request makes current.
func (ctl *Control) nextSecretValue(ctx context.Context, st *state.State, name string, req api.SetSecretRequest) (state.SecretValue, error) {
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
	case exists && ctl.cfg.Vault.Equal(name, current, req.Value):
		return state.SecretValue{Version: old.Current}, nil
	}

	sealer, err := ctl.cfg.Vault.Sealer(ctx, st)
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

// rollbackSecret makes an earlier value of a secret current, and starts no rollout.
func (ctl *Control) rollbackSecret(ctx context.Context, tx *transaction, req Named[api.SecretRollbackRequest]) (api.SetSecretResponse, error) {
	return ctl.setSecret(ctx, tx, Named[api.SetSecretRequest]{req.Name, api.SetSecretRequest{Rollback: true, To: req.Body.To, NoRollout: true}})
}

func (ctl *Control) deleteSecret(ctx context.Context, tx *transaction, name string) (api.ApplyResponse, error) {
	st, err := tx.read(ctx)
	if err == nil {
		err = tx.caller.CheckSecretChange(st, "delete", "", name)
	}
	if err != nil {
		return api.ApplyResponse{}, err
	}
	return tx.change(ctx, state.Command{DeleteSecret: &state.DeleteSecret{Name: name}})
}

// getSecretValues returns the values of the secrets that the calling host's copies use.
func (ctl *Control) getSecretValues(ctx context.Context, tx *transaction, req peerapi.SecretValuesRequest) ([]peerapi.SecretValue, error) {
	if !tx.caller.IsHost(req.Host) {
		return nil, api.Errorf(api.CodeDenied, "read secrets of host %s: only its own agent may", clip.Text(req.Host))
	}
	return ctl.cfg.Vault.Values(ctx, req.Host, req.Wanted)
}

// shareSecretKeys gives another Raft server the keys with which secrets are encrypted.
func (ctl *Control) shareSecretKeys(_ context.Context, tx *transaction, req peerapi.SecretKeysRequest) (peerapi.SecretKeys, error) {
	return ctl.cfg.Vault.Share(tx.caller.HostID, req)
}

// maxKeyIDs bounds the keys that one request makes a voter fetch.
const maxKeyIDs = 16

// fetchSecretKeys has this voter fetch the keys that encrypt secrets, and answers once it has them.
func (ctl *Control) fetchSecretKeys(ctx context.Context, _ *transaction, req peerapi.FetchSecretKeys) (None, error) {
	node := ctl.raft.Node()
	switch {
	case len(req.IDs) > maxKeyIDs:
		return None{}, api.Errorf(api.CodeInvalid, "fetch the keys of secrets: %d keys, the limit is %d", len(req.IDs), maxKeyIDs)
	case node == nil || !mesh.HasRecentLeaderContact(node.Status()):
		return None{}, api.Errorf(api.CodeNoLeader, "fetch the keys of secrets at %s: it is not a voter in contact with the leader", ctl.self.Name)
	case len(req.IDs) == 0:
		req.IDs = state.SecretsOf(node.State()).Keys()
	}
	if err := ctl.cfg.Vault.Fetch(ctx, req.IDs); err != nil {
		return None{}, api.Errorf(api.CodeRejected, "host %s: %v", ctl.self.Name, err)
	}
	return None{}, nil
}

// restoreSecrets prepares the secrets of a snapshot for a restore: those that the mesh lacks are re-encrypted with its
// current key. It returns the resulting restore command, and the names of the secrets that could not be decrypted.
func (ctl *Control) restoreSecrets(ctx context.Context, st *state.State, req wire.RestoreRequest) (state.Restore, []string, error) {
	if len(req.Restore.Secrets) == 0 {
		return req.Restore, nil, nil
	}
	if err := ctl.cfg.Vault.Fetch(ctx, state.SecretsOf(st).Keys()); err != nil && !secrets.IsLost(err) {
		return req.Restore, nil, api.Errorf(api.CodeNoLeader, "restore: %v; nothing was changed; try again when all voters answer", err)
	}
	sealer, err := ctl.cfg.Vault.Sealer(ctx, st)
	if err != nil {
		return req.Restore, nil, err
	}
	restore, lost := req.Restore.WithSecrets(st, ctl.cfg.Vault.Readable, ctl.cfg.Vault.Reseal(sealer, req.SecretKeys))
	return restore, lost, nil
}
