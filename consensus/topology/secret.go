package topology

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// Limits of secrets.
const (
	MaxSecrets     = 4096
	MaxSecretBytes = 256 << 10 // of one value

	maxSealed    = MaxSecretBytes + 1<<10 // with nonces and the wrapped data key
	maxAllSealed = 16 << 20
	retiredFor   = 7 * 24 * 60 * 60 // seconds
)

// Secret is a named value that apps use. The state holds only ciphertext.
type Secret struct {
	Name    string `json:"name"`
	Current int    `json:"current"` // the version that an apply binds
	Last    int    `json:"last"`    // the highest version so far
	// Values holds the current version, each other one that a copy runs with or could be
	// rolled back to, and the retired ones. It is ordered by version.
	Values []SecretValue `json:"values"`
	// Set is the set whose apply has brought the secret; see Owner. Until is set while nothing uses
	// such a secret, as in SecretValue.
	Set   string `json:"set,omitempty"`
	Until int64  `json:"until,omitempty"`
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

	Generated bool  `json:"generated,omitempty"` // by the mesh, not by a user
	Declared  bool  `json:"declared,omitempty"`  // it came with an apply
	At        int64 `json:"at,omitempty"`        // Unix seconds by the proposer's clock; for display
	// Until is set while the value is retired, that is, neither current nor in use. The first
	// change of the mesh after that time deletes it. The unit is that of At.
	Until int64 `json:"until,omitempty"`
}

func (v SecretValue) retired() bool { return v.Until != 0 }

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

// Value returns a kept version.
func (x Secret) Value(version int) (SecretValue, bool) {
	i := slices.IndexFunc(x.Values, func(v SecretValue) bool { return v.Version == version })
	if i < 0 {
		return SecretValue{}, false
	}
	return x.Values[i], true
}

// current names the current version for events; empty for the zero Secret.
func (x Secret) current() string {
	if x.Name == "" {
		return ""
	}
	return SecretRef{Name: x.Name, Version: x.Current}.String()
}

// Previous returns the highest other version that is in use, or else the lower one that was
// retired last, or 0.
func (x Secret) Previous() int {
	var last SecretValue
	for _, v := range slices.Backward(x.Values) {
		if v.Version != x.Current && !v.retired() {
			return v.Version
		}
		if v.Version < x.Current && v.Until > last.Until {
			last = v
		}
	}
	return last.Version
}

// check verifies the invariants of a secret.
func (x Secret) check() error {
	if err := intent.CheckName(x.Name); err != nil && !OwnSecret(x.Name) {
		return err
	}
	last := 0
	for _, v := range x.Values {
		switch {
		case v.Version <= last || v.Version > x.Last || v.ID == "" || len(v.ID) > MaxID || len(v.Key) > MaxID:
			return fmt.Errorf("its version %d is invalid", v.Version)
		case len(v.Sealed) > maxSealed:
			return fmt.Errorf("its value has more than %d bytes", MaxSecretBytes)
		}
		last = v.Version
	}
	if _, ok := x.Value(x.Current); !ok {
		return fmt.Errorf("its version %d is not kept", x.Current)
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
func (x Secrets) Len() int { return x.tree.Len() }

// All returns the secrets by name.
func (x Secrets) All() []Secret { return listed(x.tree) }

// OfUsers returns the secrets by name, without each OwnSecret.
func (x Secrets) OfUsers() []Secret {
	return slices.DeleteFunc(x.All(), func(secret Secret) bool { return OwnSecret(secret.Name) })
}

// Get returns a secret by name.
func (x Secrets) Get(name string) (Secret, bool) { return found(x.tree, name) }

// Value returns a kept version of a secret.
func (x Secrets) Value(name string, version int) (SecretValue, bool) {
	secret, _ := x.Get(name)
	return secret.Value(version)
}

// Keys returns the ids of the wrapping keys that the live values need, sorted.
func (x Secrets) Keys() (ids []string) {
	for secret := range radix.Values(x.tree) {
		for _, v := range secret.Values {
			if v.Key != "" && !v.retired() && !slices.Contains(ids, v.Key) {
				ids = append(ids, v.Key)
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// Bind returns in with each secret of an app at its current version.
func (x Secrets) Bind(in intent.Intents) intent.Intents {
	in.Apps = slices.Clone(in.Apps)
	for i, spec := range in.Apps {
		in.Apps[i] = bound(spec, func(name string, _ int) int { return x.toBind(name) })
	}
	return in
}

// toBind returns the current version of a secret. For a pair that is not issued yet it returns the
// version that will come, so that its arrival changes no app.
func (x Secrets) toBind(name string) int {
	secret, ok := x.Get(name)
	if !ok && strings.HasPrefix(name, PairSecrets) {
		return x.NextVersion(name)
	}
	return secret.Current
}

// WithCurrentSecrets returns the apps that lack the current version of any named secret, with
// those versions.
func WithCurrentSecrets(s *State, names []string) (in intent.Intents, _ *Rejected) {
	current := map[string]int{}
	for _, name := range names {
		x, ok := s.secrets.Get(name)
		if !ok || OwnSecret(name) {
			return in, reject(RejectUnknown, "roll out secret %q: there is no such secret (ganglion secret list)", Clip(name))
		}
		current[name] = x.Current
	}
	for e := range radix.Values(s.apps) {
		if spec := bound(e.Spec, func(name string, version int) int { return cmp.Or(current[name], version) }); !maps.Equal(spec.Secrets, e.Spec.Secrets) {
			in.Apps = append(in.Apps, spec)
		}
	}
	return in, nil
}

// bound returns spec with the version of each secret replaced by the result of to, which gets its
// StoredSecret.
func bound(spec intent.App, to func(name string, version int) int) intent.App {
	spec.Secrets = maps.Clone(spec.Secrets)
	for name, use := range spec.Secrets { // order does not matter
		use.Version = to(StoredSecret(name, use), use.Version)
		spec.Secrets[name] = use
	}
	return spec
}

// checkBound rejects an app that names a value which is not kept.
func (x Secrets) checkBound(spec intent.App) *Rejected {
	for _, name := range sortedKeys(spec.Secrets) {
		if spec.Secrets[name].Certificate != "" { // NextPairRollout mends its version
			continue
		}
		secret, ok := x.Get(name)
		if !ok || OwnSecret(name) {
			return reject(RejectUnknown, "declare app %s: there is no secret %q; run ganglion secret set %s, or ganglion secret generate %s", spec.Name, name, name, name)
		}
		if version := spec.Secrets[name].Version; version != secret.Current && !x.live(name, version) {
			return reject(RejectConflict, "declare app %s: secret %s has changed meanwhile; apply again", spec.Name, name)
		}
	}
	return nil
}

// seenBy returns the secrets with a live value that a host could read.
func (x Secrets) seenBy(h Host) (names []string) {
	for secret := range radix.Values(x.tree) {
		seen := h.HadSecretKey || slices.ContainsFunc(h.Secrets, func(r SecretRef) bool { return r.Name == secret.Name && x.keeps(r) && x.live(r.Name, r.Version) })
		if strings.HasPrefix(secret.Name, PairSecrets) {
			if (seen || h.HadPairs) && !slices.Contains(names, PairSecrets) {
				names = append(names, PairSecrets)
			}
		} else if seen {
			names = append(names, secret.Name)
		}
	}
	return names
}

// live reports whether a version is current or in use.
func (x Secrets) live(name string, version int) bool {
	v, ok := x.Value(name, version)
	return ok && !v.retired()
}

func (x Secrets) keeps(r SecretRef) bool {
	v, ok := x.Value(r.Name, r.Version)
	return ok && v.ID == r.ID
}

// AssignedSecrets returns the values that the copies, the backups and the ingress on a host use, sorted.
func AssignedSecrets(s *State, host string) []SecretRef {
	var users, own []SecretRef
	if (hostShare{s, host}).runsIngress() {
		users, own = s.certificates.pairs()
	}
	return assignedSecrets(s, host, append(users, own...))
}

// assignedSecrets adds the values of a host's copies and backups to list.
func assignedSecrets(s *State, host string, list []SecretRef) []SecretRef {
	if s.secrets.Len() == 0 {
		return nil
	}
	for p := range prefixed(s.onHost, host) {
		app, _ := s.apps.Get([]byte(p.App))
		for name, use := range app.Versions[p.Version].Secrets {
			name = StoredSecret(name, use)
			if v, ok := s.secrets.Value(name, use.Version); ok && !app.Spent(*p) {
				list = append(list, SecretRef{name, v.Version, v.ID})
			}
		}
	}
	list = append(list, s.oneOffSecrets(host)...)
	for _, o := range (hostShare{s, host}).targets() {
		list = append(list, o.Secrets...)
	}
	slices.SortFunc(list, SecretRef.compare)
	return slices.Compact(list)
}

// withSeenSecrets returns h with its assigned values added to Secrets, and without those that
// are deleted. pairs is certificateSet.pairs.
func withSeenSecrets(s *State, h Host, pairs func() (users, own []SecretRef)) Host {
	var users, own []SecretRef
	if (hostShare{s, h.Name}).runsIngress() {
		users, own = pairs()
	}
	h.HadPairs = h.HadPairs || len(own) > 0
	seen := assignedSecrets(s, h.Name, slices.Clone(users))
	for _, r := range h.Secrets {
		if s.secrets.keeps(r) {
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

// SecretUses returns the uses of each secret, by app and version. An app needs the values of its
// declared version, of its stable version, and of the versions that its copies run. It also needs
// those of its routes.
func SecretUses(s *State) map[string][]SecretUse {
	uses := map[string][]SecretUse{}
	for e := range radix.Values(s.apps) {
		for _, version := range liveVersions(s, e.App) {
			for name, use := range e.Versions[version].Secrets {
				name = StoredSecret(name, use)
				uses[name] = append(uses[name], SecretUse{e.Spec.Name, use.Version})
			}
		}
	}
	addRouteUses(s, uses)
	for name, list := range uses { // order does not matter
		slices.SortFunc(list, func(a, b SecretUse) int { return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Version, b.Version)) })
		uses[name] = slices.Compact(list)
	}
	return uses
}

// liveVersions returns the versions of an app that can run without a user's rollback. It returns
// nil for an app that has no version with secrets.
func liveVersions(s *State, a App) []string {
	if !useSecrets(a.Versions) {
		return nil
	}
	return runnableVersions(s, a)
}

func useSecrets(versions map[string]intent.App) bool {
	for _, spec := range versions { // order does not matter
		if len(spec.Secrets) > 0 {
			return true
		}
	}
	return false
}

// checkSecrets verifies the invariants of secrets.
func (im image) checkSecrets(s *State) error {
	if s.secrets.Len() != len(im.Secrets) {
		return errors.New("two secrets have the same name")
	}
	for _, x := range im.Secrets {
		if err := x.check(); err != nil {
			return fmt.Errorf("secret %s: %w", x.Name, err)
		}
	}
	return nil
}
