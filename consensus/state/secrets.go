package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Limits of secrets.
const (
	MaxSecrets     = 4096
	MaxSecretBytes = 256 << 10 // maximum size of one secret value

	maxCiphertextBytes      = MaxSecretBytes + 1<<10 // maximum size of an encrypted value, including nonces and the wrapped data key
	maxTotalCiphertextBytes = 16 << 20
	retiredSeconds          = 7 * 24 * 60 * 60 // how long an unused secret value is kept before it is deleted
)

// Secret is a named value that apps use. The state holds only ciphertext.
type Secret struct {
	Name    string `json:"name"`
	Current int    `json:"current"` // the version that apps get when they are applied
	Last    int    `json:"last"`    // the highest version so far
	// Values holds the current version, every version that a copy runs with or could be rolled back to, and the retired
	// versions. It is ordered by version.
	Values []SecretValue `json:"values"`
	// Set is the project for which this secret was set, if that is known. A secret whose value came with an apply is
	// garbage-collected: once nothing uses it, the Until field holds its expiry time in Unix seconds.
	Set   string `json:"set,omitempty"`
	Until int64  `json:"until,omitempty"`
	// LeftBy lists the apps of the deleted project that has left this secret behind. The leader deletes the secret when Until
	// has passed and no host keeps their data. A new value or a new use empties the list.
	LeftBy []string `json:"left_by,omitempty"`
}

// SecretValue is one version of a secret.
type SecretValue struct {
	Version int `json:"version"`
	// ID is random. It distinguishes the value from that of a deleted secret of the same name.
	ID string `json:"id"`
	// Key is the id of the wrapping key, and Sealed the ciphertext. Both are empty if a restore
	// lacked the key.
	Key    string `json:"key,omitempty"`
	Sealed []byte `json:"sealed,omitempty"`

	Generated bool  `json:"generated,omitempty"` // whether the mesh generated the value, rather than a user supplying it
	Declared  bool  `json:"declared,omitempty"`  // whether the value was sent with an apply, rather than set by hand
	At        int64 `json:"at,omitempty"`        // Unix seconds by the proposer's clock; for display
	// Until is set while the value is retired, that is, neither current nor in use. It is the time, in Unix seconds,
	// after which the next change of the mesh deletes the value.
	Until int64 `json:"until,omitempty"`
}

func (v SecretValue) isRetired() bool { return v.Until != 0 }

// SecretRef names one value of a secret.
type SecretRef struct {
	Name    string `json:"name"`
	Version int    `json:"version"`
	ID      string `json:"id"`
}

func (r SecretRef) String() string { return fmt.Sprintf("%s v%d", r.Name, r.Version) }

func (r SecretRef) compare(o SecretRef) int {
	return cmp.Or(cmp.Compare(r.Name, o.Name), cmp.Compare(r.Version, o.Version), cmp.Compare(r.ID, o.ID))
}

// Value returns the given version of the secret, if it is still stored.
func (secret Secret) Value(version int) (SecretValue, bool) {
	i := slices.IndexFunc(secret.Values, func(v SecretValue) bool { return v.Version == version })
	if i < 0 {
		return SecretValue{}, false
	}
	return secret.Values[i], true
}

// describeCurrent returns the name and the current version as text for events, or "" for the zero Secret.
func (secret Secret) describeCurrent() string {
	if secret.Name == "" {
		return ""
	}
	return SecretRef{Name: secret.Name, Version: secret.Current}.String()
}

// Previous returns the version that rolling back the secret would select, or 0 if there is none. It prefers the newest
// non-current version that an app still uses. Failing that, it picks the older version that was in use most recently.
func (secret Secret) Previous() int {
	var last SecretValue
	for _, v := range slices.Backward(secret.Values) {
		if v.Version != secret.Current && !v.isRetired() {
			return v.Version
		}
		if v.Version < secret.Current && v.Until > last.Until {
			last = v
		}
	}
	return last.Version
}

// check verifies the invariants of a secret.
func (secret Secret) check() error {
	if err := syntax.CheckName(secret.Name); err != nil && !IsInternalSecret(secret.Name) {
		return err
	}
	last := 0
	for _, v := range secret.Values {
		switch {
		case v.Version <= last || v.Version > secret.Last || v.ID == "" || len(v.ID) > MaxID || len(v.Key) > MaxID:
			return fmt.Errorf("its version %d is invalid", v.Version)
		case len(v.Sealed) > maxCiphertextBytes:
			return fmt.Errorf("its value has more than %d bytes", MaxSecretBytes)
		}
		last = v.Version
	}
	if _, ok := secret.Value(secret.Current); !ok {
		return fmt.Errorf("its version %d is not kept", secret.Current)
	}
	return nil
}

// Secrets holds the secrets of a state.
type Secrets struct {
	tree radix.Tree[*Secret] // by name
}

// SecretsOf returns the secrets of a state.
func SecretsOf(s *State) Secrets { return s.secrets }

// Len returns the number of secrets.
func (secrets Secrets) Len() int { return secrets.tree.Len() }

// All returns all secrets, sorted by name.
func (secrets Secrets) All() []Secret { return listValues(secrets.tree) }

// UserDefined returns the users' secrets sorted by name, without those that the mesh keeps for itself.
func (secrets Secrets) UserDefined() []Secret {
	return slices.DeleteFunc(secrets.All(), func(secret Secret) bool { return IsInternalSecret(secret.Name) })
}

// Get returns a secret by name.
func (secrets Secrets) Get(name string) (Secret, bool) { return lookupValue(secrets.tree, name) }

// Value returns the given version of the named secret, if it is still stored.
func (secrets Secrets) Value(name string, version int) (SecretValue, bool) {
	secret, _ := secrets.Get(name)
	return secret.Value(version)
}

// Keys returns the sorted ids of the master keys needed to decrypt the secrets. Old versions that nothing uses are ignored.
func (secrets Secrets) Keys() (ids []string) {
	for secret := range radix.Values(secrets.tree) {
		for _, v := range secret.Values {
			if v.Key != "" && !v.isRetired() && !slices.Contains(ids, v.Key) {
				ids = append(ids, v.Key)
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// PinCurrentVersions returns the intents with every secret of every app set to its current version.
func (secrets Secrets) PinCurrentVersions(intents intent.Intents) intent.Intents {
	intents.Apps = slices.Clone(intents.Apps)
	for i, spec := range intents.Apps {
		intents.Apps[i] = withSecretVersions(spec, func(name string, _ int) int { return secrets.versionForNextApply(name) })
	}
	return intents
}

// versionForNextApply returns the version of a secret that apps get when they are applied: the current one. For a certificate that
// is not issued yet it returns the version that the certificate will have, so that its arrival changes no app.
func (secrets Secrets) versionForNextApply(name string) int {
	secret, ok := secrets.Get(name)
	if !ok && strings.HasPrefix(name, CertificateSecretPrefix) {
		return secrets.NextVersion(name)
	}
	return secret.Current
}

// WithCurrentSecrets returns the apps that use an old version of any of the named secrets, updated to the current
// versions.
func WithCurrentSecrets(s *State, names []string) (intents intent.Intents, _ *topology.Rejected) {
	current := map[string]int{}
	for _, name := range names {
		x, ok := s.secrets.Get(name)
		if !ok || IsInternalSecret(name) {
			return intents, reject(topology.RejectUnknown, "roll out secret %q: there is no such secret (ganglion secret list)", Clip(name))
		}
		current[name] = x.Current
	}
	for e := range radix.Values(s.apps) {
		if spec := withSecretVersions(e.Spec,
			func(name string, version int) int { return cmp.Or(current[name], version) }); !maps.Equal(spec.Secrets, e.Spec.Secrets) {
			intents.Apps = append(intents.Apps, spec)
		}
	}
	return intents, nil
}

// withSecretVersions returns spec with the version of each secret replaced by the result of versionFor. versionFor
// receives the secret's stored name (see StoredSecret) and its present version.
func withSecretVersions(spec intent.App, versionFor func(name string, version int) int) intent.App {
	spec.Secrets = maps.Clone(spec.Secrets)
	for name, use := range spec.Secrets { // order does not matter
		use.Version = versionFor(StoredSecret(name, use), use.Version)
		spec.Secrets[name] = use
	}
	return spec
}

// checkVersionsExist rejects an app that uses a secret that does not exist, or a version that is retired or deleted.
func (secrets Secrets) checkVersionsExist(spec intent.App) *topology.Rejected {
	for _, name := range slices.Sorted(maps.Keys(spec.Secrets)) {
		if spec.Secrets[name].Certificate != "" { // skip TLS certificates: the leader later updates apps that pin an outdated one
			continue
		}
		secret, ok := secrets.Get(name)
		if !ok || IsInternalSecret(name) {
			return reject(topology.RejectUnknown, "declare app %s: there is no secret %q; run ganglion secret set %s, or ganglion secret generate %s",
				spec.Name, name, name, name)
		}
		if version := spec.Secrets[name].Version; version != secret.Current && !secrets.isCurrentOrInUse(name, version) {
			return reject(topology.RejectConflict, "declare app %s: secret %s has changed meanwhile; apply again", spec.Name, name)
		}
	}
	return nil
}

// namesReadableBy returns the names of the secrets that would be compromised along with a host. A secret counts if the host
// could ever read one of its versions, and that version is still current or in use.
func (secrets Secrets) namesReadableBy(h Host) (names []string) {
	for secret := range radix.Values(secrets.tree) {
		seen := h.HadSecretKey || slices.ContainsFunc(h.Secrets, func(r SecretRef) bool {
			return r.Name == secret.Name && secrets.hasValue(r) && secrets.isCurrentOrInUse(r.Name, r.Version)
		})
		if strings.HasPrefix(secret.Name, CertificateSecretPrefix) {
			if (seen || h.HadPairs) && !slices.Contains(names, CertificateSecretPrefix) {
				names = append(names, CertificateSecretPrefix)
			}
		} else if seen {
			names = append(names, secret.Name)
		}
	}
	return names
}

// isCurrentOrInUse reports whether a version is current or in use.
func (secrets Secrets) isCurrentOrInUse(name string, version int) bool {
	v, ok := secrets.Value(name, version)
	return ok && !v.isRetired()
}

func (secrets Secrets) hasValue(r SecretRef) bool {
	v, ok := secrets.Value(r.Name, r.Version)
	return ok && v.ID == r.ID
}

// AssignedSecrets returns the sorted secret values that the copies, the backups and the ingress on a host use.
func AssignedSecrets(s *State, host string) []SecretRef {
	var userSupplied, autoIssued []SecretRef
	if (hostAssignmentBuilder{s, host}).runsIngress() {
		userSupplied, autoIssued = s.certificates.servedSecrets()
	}
	// A one-off follows the declared version, which may have gained secrets since the one-off began on a worker.
	oneOffs := slices.DeleteFunc(s.oneOffsOn(host), func(p Placement) bool { return RuleAgainstWorker(s, p.App, host) != "" })
	return appendAssignedSecrets(s, host, oneOffs, append(userSupplied, autoIssued...))
}

// appendAssignedSecrets adds to list the secret values that a host's copies, one-offs and backups use, and sorts the
// result.
func appendAssignedSecrets(s *State, host string, oneOffs []Placement, list []SecretRef) []SecretRef {
	if s.secrets.Len() == 0 {
		return nil
	}
	for p := range entriesOfAppOrHost(s.copiesByHost, host) {
		app, _ := s.apps.Get([]byte(p.App))
		for name, use := range app.Versions[p.Version].Secrets {
			name = StoredSecret(name, use)
			if v, ok := s.secrets.Value(name, use.Version); ok && !app.IsFinishedJobRun(*p) {
				list = append(list, SecretRef{name, v.Version, v.ID})
			}
		}
	}
	list = append(list, s.oneOffSecrets(oneOffs)...)
	for _, o := range (hostAssignmentBuilder{s, host}).backupTargetsInUse() {
		list = append(list, o.Secrets...)
	}
	slices.SortFunc(list, SecretRef.compare)
	return slices.Compact(list)
}

// trackSecretsSentToHost returns h with Secrets updated: the values now assigned to the host are added, and
// deleted values are dropped. servedCertSecrets returns the result of certificateSet.servedSecrets.
func trackSecretsSentToHost(s *State, h Host, servedCertSecrets func() (userSupplied, autoIssued []SecretRef)) Host {
	var users, own []SecretRef
	if (hostAssignmentBuilder{s, h.Name}).runsIngress() {
		users, own = servedCertSecrets()
	}
	h.HadPairs = h.HadPairs || len(own) > 0
	seen := appendAssignedSecrets(s, h.Name, s.oneOffsOn(h.Name), slices.Clone(users))
	for _, r := range h.Secrets {
		if s.secrets.hasValue(r) {
			seen = append(seen, r)
		}
	}
	slices.SortFunc(seen, SecretRef.compare)
	h.Secrets = slices.Compact(seen)
	return h
}

// SecretUse records that an app needs a version of a secret.
type SecretUse struct {
	App     string
	Version int
}

// SecretUses maps each secret to its uses, sorted by app and version. An app uses the secret values of its declared
// version, of its stable version, of the versions that its copies run, and of its routes.
func SecretUses(s *State) map[string][]SecretUse {
	uses := map[string][]SecretUse{}
	for e := range radix.Values(s.apps) {
		for _, version := range versionsToScanForSecrets(s, e.App) {
			for name, use := range e.Versions[version].Secrets {
				name = StoredSecret(name, use)
				uses[name] = append(uses[name], SecretUse{e.Spec.Name, use.Version})
			}
		}
	}
	addRouteSecretUses(s, uses)
	for name, list := range uses { // order does not matter
		slices.SortFunc(list, func(a, b SecretUse) int { return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Version, b.Version)) })
		uses[name] = slices.Compact(list)
	}
	return uses
}

// versionsToScanForSecrets returns the app versions whose secrets must stay available, because they run now or may be
// started automatically. As a shortcut, it returns nil if the app uses no secrets at all.
func versionsToScanForSecrets(s *State, a App) []string {
	if !anyVersionUsesSecrets(a.Versions) {
		return nil
	}
	return runnableVersions(s, a)
}

func anyVersionUsesSecrets(versions map[string]intent.App) bool {
	for _, spec := range versions { // order does not matter
		if len(spec.Secrets) > 0 {
			return true
		}
	}
	return false
}

// checkSecrets verifies the invariants of secrets.
func (ss stateSnapshot) checkSecrets(s *State) error {
	if s.secrets.Len() != len(ss.Secrets) {
		return errors.New("two secrets have the same name")
	}
	for _, x := range ss.Secrets {
		if err := x.check(); err != nil {
			return fmt.Errorf("secret %s: %w", x.Name, err)
		}
	}
	return nil
}
