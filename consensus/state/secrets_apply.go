package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// PutSecret is the command that sets a secret's current value. It also starts a rollout of each listed app, so that the app
// gets that value.
type PutSecret struct {
	Name string `json:"name"`
	// Value is the new encrypted value. To go back to a version that is already stored, set only its version number and
	// leave the ID empty.
	Value SecretValue `json:"value"`
	// Apps lists the apps to update: it maps each app's name to the version that the app will have with the new secret. The
	// Expect map holds their last modification indexes, for optimistic locking. NewPutSecret fills in both.
	Apps   map[string]string `json:"apps,omitempty"`
	Expect map[string]uint64 `json:"expect,omitempty"`
	// Set becomes the project of the secret, unless it has one.
	Set string `json:"set,omitempty"`
}

// NewPutSecret returns the command that rolls a value out to all apps that declare the secret.
func NewPutSecret(s *State, name string, value SecretValue) PutSecret {
	c := PutSecret{Name: name, Value: value, Apps: map[string]string{}, Expect: map[string]uint64{}}
	for e := range radix.Values(s.apps) {
		if version, ok := PinnedSecretVersion(e.Spec, name); ok && version != value.Version {
			c.Apps[e.Spec.Name], c.Expect[e.Spec.Name] = s.VersionOf(c.withNewValue(e.Spec)), e.Modified
		}
	}
	return c
}

// withNewValue returns spec with the secret p.Name set to the version p.Value.Version.
func (p PutSecret) withNewValue(spec intent.App) intent.App {
	return withSecretVersions(spec, func(name string, version int) int {
		if name == p.Name {
			return p.Value.Version
		}
		return version
	})
}

// Changes returns the changes that the command would make to the apps in s.
func (p PutSecret) Changes(s *State) []intent.Change {
	var put PutIntents
	for _, name := range slices.Sorted(maps.Keys(p.Apps)) {
		a, _ := s.App(name)
		put.Intents.Apps = append(put.Intents.Apps, p.withNewValue(a.Spec))
	}
	return Changes(s, put)
}

// changedFields describes the update for the event log. For every affected app, the one changed field is
// "secrets.NAME.version".
func (p PutSecret) changedFields() Differs {
	out := Differs{}
	for app := range p.Apps { // order does not matter
		out[intent.ChangeApp+"/"+app] = []string{"secrets." + p.Name + ".version"}
	}
	return out
}

// DeleteSecret deletes a secret that no app, no backup target and no DNS hook uses.
type DeleteSecret struct {
	Name string `json:"name"`
}

// ShareSecrets is the command that records that a host gets the master keys, and so can decrypt all secrets. Every Raft
// server needs those keys, because it may become the leader.
type ShareSecrets struct {
	Host string `json:"host"`
}

// secretEditor stores and deletes secrets and their values.
type secretEditor struct {
	state   *State
	tx      *txn
	apps    *appEditor
	targets *backupTargetEditor
}

func (ed *secretEditor) put(c PutSecret) *topology.Rejected {
	if err := syntax.CheckName(c.Name); err != nil {
		return reject(topology.RejectInvalid, "set secret %q: %v", Clip(c.Name), err)
	}
	next, _ := ed.state.secrets.Get(c.Name)
	if c.Value.ID != "" {
		if c.Value.Version != next.Last+1 {
			return reject(topology.RejectConflict, "set secret %s: it was changed meanwhile; try again", c.Name)
		}
		next.Last, next.Values = c.Value.Version, append(slices.Clone(next.Values), c.Value)
	}

	next.Name, next.Current, next.Set, next.LeftBy = c.Name, c.Value.Version, cmp.Or(next.Set, c.Set), nil
	if r := cmp.Or(ed.apps.checkUnchanged(c.Expect), ed.store(next), ed.targets.rejectGeneratedPassword(c.Name)); r != nil {
		return r
	}
	return ed.rollOut(c)
}

// rollOut gives each app in c.Apps a new version that uses the secret value of c.
func (ed *secretEditor) rollOut(c PutSecret) *topology.Rejected {
	for _, name := range slices.Sorted(maps.Keys(c.Apps)) {
		e, ok := ed.state.apps.Get([]byte(name))
		if version := c.Apps[name]; !ok || version == "" || len(version) > MaxID {
			return reject(topology.RejectInvalid, "set secret %s: app %q does not exist, or its version has no valid name", c.Name, name)
		}
		ed.apps.putApp(c.withNewValue(e.Spec), PutIntents{Versions: c.Apps, At: ed.tx.proposedAtMS / 1000})
		ed.inheritSignature(e.App)
	}
	return nil
}

// inheritSignature marks an app's new version as signed by the same key as its previous version, because both have the same
// package.
func (ed *secretEditor) inheritSignature(before App) {
	e, _ := ed.state.apps.Get([]byte(before.Spec.Name))
	if key := before.Signed[before.Version]; key != "" && e.Signed[e.Version] == "" {
		next := e.App
		next.Signed = maps.Clone(e.Signed)
		next.Signed[e.Version] = key
		ed.tx.setApp(next)
	}
}

// store validates and stores a secret, and updates the backup targets that use it.
func (ed *secretEditor) store(x Secret) *topology.Rejected {
	if err := x.check(); err != nil {
		return reject(topology.RejectInvalid, "set secret %q: %v", Clip(x.Name), err)
	}
	before, _ := ed.state.secrets.Get(x.Name)
	ed.state.secrets.tree = insert(ed.state.secrets.tree, x.Name, &x)
	if !IsInternalSecret(x.Name) {
		ed.tx.queueSettingChangeEvent(SettingSecret, before.describeCurrent(), x.describeCurrent())
	}
	ed.tx.changed, ed.tx.secretsChanged = true, true
	ed.targets.handleSecretChange(x.Name)
	return nil
}

// checkLimits rejects a command that leaves too many or too large secrets. It runs after retireUnusedValues, so that a value
// can still be replaced when the mesh is at the size limit.
func (ed *secretEditor) checkLimits() *topology.Rejected {
	if !ed.tx.secretsChanged {
		return nil
	}
	if n, size := len(ed.state.secrets.UserDefined()), ed.state.secrets.ciphertextBytes(); n > MaxSecrets || size > maxTotalCiphertextBytes {
		return reject(topology.RejectLimit, "set secret: the mesh would have %d secrets of %d bytes, the limits are %d and %d; delete some",
			n, size, MaxSecrets, maxTotalCiphertextBytes)
	}
	return nil
}

func (ed *secretEditor) delete(c DeleteSecret) *topology.Rejected {
	x, ok := ed.state.secrets.Get(c.Name)
	if !ok || IsInternalSecret(c.Name) {
		return reject(topology.RejectUnknown, "delete secret %q: there is no such secret (ganglion secret list)", Clip(c.Name))
	}

	var apps []string
	for _, use := range SecretUses(ed.state)[c.Name] {
		apps = append(apps, use.App)
	}
	if len(apps) > 0 {
		return reject(topology.RejectConflict, "delete secret %s: it is used by %s; remove it from each app, and wait for the rollout",
			c.Name, Clip(strings.Join(slices.Compact(apps), ", ")))
	}
	if targets := TargetsUsing(ed.state, c.Name); len(targets) > 0 {
		return reject(topology.RejectConflict, "delete secret %s: it is used by backup target %s; change or delete the target first", c.Name, strings.Join(targets, ", "))
	}
	if r := checkSecretUnusedByWebhooks(ed.state, c.Name); r != nil {
		return r
	}
	if DNSHookUsesSecret(ed.state, c.Name) {
		return reject(topology.RejectConflict, "delete secret %s: it is used by the DNS hook; change the ingress first", c.Name)
	}

	ed.state.secrets.tree = remove(ed.state.secrets.tree, c.Name)
	ed.tx.queueSettingChangeEvent(SettingSecret, x.describeCurrent(), "")
	ed.tx.changed = true
	return nil
}

func (ed *secretEditor) markHostHasWrappingKey(c ShareSecrets) *topology.Rejected {
	e, ok := ed.state.hosts.Get([]byte(c.Host))
	if !ok {
		return UnknownHost("share secrets with", c.Host)
	}
	if !e.HadSecretKey {
		next := *e
		next.HadSecretKey = true
		ed.state.hosts, ed.tx.changed = insert(ed.state.hosts, c.Host, &next), true
	}
	return nil
}

// retireUnusedValues garbage-collects old versions of secrets in two steps. A version that is neither current nor in use is
// first "retired": it gets an expiry time a week ahead. It is deleted once that time has passed. If secret storage is over
// its size limit, retired user-supplied values are deleted early, since users can supply them again.
func (ed *secretEditor) retireUnusedValues() {
	if len(ed.tx.changedApps) == 0 && !ed.tx.secretsChanged {
		return
	}

	uses := sync.OnceValue(func() map[string][]SecretUse { return SecretUses(ed.state) })
	now, full := ed.tx.proposedAtMS/1000, ed.tx.secretsChanged && ed.state.secrets.ciphertextBytes() > maxTotalCiphertextBytes
	ed.expireUnusedProjectSecrets(now, uses)
	for x := range radix.Values(ed.state.secrets.tree) {
		due := slices.ContainsFunc(x.Values, func(v SecretValue) bool { return v.Version != x.Current && (!v.isRetired() || v.Until <= now) })
		if len(x.Values) == 1 || !due && !ed.tx.secretsChanged {
			continue
		}

		next := *x
		next.Values = nil
		for _, v := range x.Values {
			v.Until = cmp.Or(v.Until, now+retiredSeconds)
			if v.Version == x.Current || slices.ContainsFunc(uses()[x.Name], func(u SecretUse) bool { return u.Version == v.Version }) {
				v.Until = 0
			} else if ed.state.level < RetentionLevel || v.Until <= now || v.Key == "" || full && !v.Generated {
				continue
			}
			next.Values = append(next.Values, v)
		}
		if !slices.EqualFunc(next.Values, x.Values, func(a, b SecretValue) bool { return a.Until == b.Until }) {
			ed.state.secrets.tree = insert(ed.state.secrets.tree, x.Name, &next)
		}
	}
}

// ciphertextBytes returns the bytes of the ciphertext of users' secrets.
func (secrets Secrets) ciphertextBytes() (n int) {
	for secret := range radix.Values(secrets.tree) {
		for _, v := range secret.Values {
			if !IsInternalSecret(secret.Name) {
				n += len(v.Sealed)
			}
		}
	}
	return n
}

// replaceObsoleteValues prepares an old app version for a rollback, by swapping its obsolete secret values for the ones now
// in use. It returns the name of a secret that it has swapped, or "". An old database password, for example, would not work,
// because the database is not rolled back with the app.
//
// A value is obsolete once it is retired. From WriterLevel on, so is one that a user has replaced by hand, although another app
// may still have it. The return from an unfinished rollout keeps such a value, because the new one may be what fails.
func (s *State) replaceObsoleteValues(a App, version string) (spec intent.App, replaced string) {
	keepsHandSet := s.level >= WriterLevel && (version != a.Stable || !a.NewVersionNotYetStable())
	spec = withSecretVersions(a.Versions[version], func(name string, old int) int {
		secret, _ := s.secrets.Get(name)
		inUse := s.secrets.versionInUse(a, name)
		replacedByHand := keepsHandSet && secret.Owner() == "" && old != secret.Current && old != inUse
		if s.secrets.isCurrentOrInUse(name, old) && !replacedByHand {
			return old
		}
		replaced = min(cmp.Or(replaced, name), name)
		return inUse
	})
	return spec, replaced
}

// versionInUse returns the version of a secret that the app's specification uses, or else the secret's current version.
// The two differ after the rollout of a new value has failed.
func (secrets Secrets) versionInUse(a App, name string) int {
	version, _ := PinnedSecretVersion(a.Spec, name)
	return cmp.Or(version, secrets.versionForNextApply(name))
}

// withRollbackVersionName handles a rollback to a version whose secret values are obsolete. Such a rollback creates a new
// version with the present values. This function computes that version's name and stores it in the command.
func withRollbackVersionName(s *State, c Rollback) Rollback {
	a, _ := s.App(c.App)
	if spec, replaced := s.replaceObsoleteValues(s.WithReleasedVersion(a, c.To), cmp.Or(c.To, a.DefaultRollbackVersion())); replaced != "" {
		c.As = s.VersionOf(spec)
	}
	return c
}

// resolveRollbackVersion returns the name of the version that a rollback will really run, which is normally the requested
// one. If that one uses obsolete secret values, a variant with the current values is used instead. The variant is added to
// the returned app under substituteVersion.
func (s *State) resolveRollbackVersion(a App, requestedVersion, substituteVersion string) (App, string, *topology.Rejected) {
	spec, replaced := s.replaceObsoleteValues(a, requestedVersion)
	if replaced == "" {
		return a, requestedVersion, nil
	}
	if r := s.secrets.checkVersionsExist(spec); r != nil {
		return a, requestedVersion, r
	}
	switch {
	case substituteVersion == "" || len(substituteVersion) > MaxID:
		return a, requestedVersion, reject(topology.RejectConflict, "roll back app %s: its secrets have changed meanwhile; try again", a.Spec.Name)
	case substituteVersion == a.Version:
		return a, requestedVersion, reject(topology.RejectConflict, "roll back app %s: version %s differs only in an old value of a secret; "+
			"run ganglion secret rollback %s, set that value again, or name another version (ganglion history %[1]s)",
			a.Spec.Name, requestedVersion, replaced)
	}

	a.Versions = maps.Clone(a.Versions)
	a.Versions[substituteVersion] = spec
	return a, substituteVersion, nil
}
