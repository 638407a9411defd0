package secrets

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"log/slog"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// VaultConfig configures a Vault.
type VaultConfig struct {
	Dir    string // the identity directory
	Mesh   mesh.Membership
	Tags   *mesh.Tags
	Logger *slog.Logger
}

// Vault encrypts and decrypts values on a host with a Raft server. On other hosts it has no keys.
// It is safe for concurrent use.
type Vault struct {
	cfg     VaultConfig
	keys    *keyFile
	added   chan struct{} // cap 1: a key has arrived
	sealing chan struct{} // cap 1: held while a key is chosen or made
}

// OpenVault loads the keys of this host. It starts nothing.
func OpenVault(cfg VaultConfig) (*Vault, error) {
	v := &Vault{cfg: cfg, keys: &keyFile{dir: cfg.Dir}, added: make(chan struct{}, 1), sealing: make(chan struct{}, 1)}
	return v, v.keys.load(cfg.Logger)
}

// keysWithIDs returns those wrapping keys with the given ids that this host has.
func (v *Vault) keysWithIDs(ids []string) []key {
	return slices.DeleteFunc(slices.Clone(v.keys.all()), func(k key) bool { return !slices.Contains(ids, k.id()) })
}

// AllKeys returns all wrapping keys of this host, for a snapshot. That includes keys of log entries which this voter has
// not applied yet.
func (v *Vault) AllKeys() [][]byte { return keyBytes(v.keys.all()) }

// Readable reports whether this host has the key of a value.
func (v *Vault) Readable(value state.SecretValue) bool {
	return findKey(v.keys.all(), value.Key) != nil
}

// Lost reports whether no Raft server has the wrapping key with this id.
func (v *Vault) Lost(ctx context.Context, id string) bool {
	return id == "" || IsLost(v.Fetch(ctx, []string{id}))
}

// Sealer encrypts values with a key that a majority of the voters has stored.
type Sealer struct{ key key }

// Sealer returns the Sealer for new values, once a majority of the voters has its key. It creates the mesh's first key
// if there is none. Only the leader calls it.
func (v *Vault) Sealer(ctx context.Context, st *state.State) (Sealer, error) {
	v.sealing <- struct{}{}
	defer func() { <-v.sealing }()
	if len(v.keys.all()) == 0 {
		_ = v.Fetch(ctx, state.SecretsOf(st).Keys()) // an error is harmless, because new values can use a new key
	}
	if len(v.keys.all()) == 0 {
		if err := v.add(newKey()); err != nil {
			return Sealer{}, err
		}
	}
	keys := v.keys.all()
	k := keys[len(keys)-1]
	return Sealer{k}, v.replicateKey(ctx, k.id())
}

// Seal encrypts value as the given version of the named secret.
func (s Sealer) Seal(name string, version int, value []byte) (state.SecretValue, error) {
	sealed, err := s.key.seal(name, version, value)
	return state.SecretValue{Version: version, ID: rand.Text(), Key: s.key.id(), Sealed: sealed}, err
}

// Reseal returns a function that re-encrypts the values of a snapshot with s. saved holds the keys of that snapshot, if
// it has any.
func (v *Vault) Reseal(s Sealer, saved [][]byte) state.Reseal {
	keys := mergeKeys(v.keys.all(), saved)
	return func(name string, value state.SecretValue) state.SecretValue {
		opened, err := findKey(keys, value.Key).open(name, value.Version, value.Sealed)
		if value.Key = s.key.id(); err == nil {
			value.Sealed, err = s.key.seal(name, value.Version, opened)
		}
		if err != nil {
			value.Key, value.Sealed = "", nil
		}
		return value
	}
}

// Values decrypts the requested secrets for a host. It returns only secrets that the host's copies use, and omits any that
// this voter cannot provide yet.
func (v *Vault) Values(ctx context.Context, host string, wanted []state.SecretRef) ([]peerapi.SecretValue, error) {
	node := v.cfg.Mesh.Raft.Node()
	if node == nil || !mesh.HasRecentLeaderContact(node.Status()) {
		return nil, api.Errorf(api.CodeNoLeader, "read secrets at %s: it is not a voter in contact with the leader", v.cfg.Mesh.Self.Name)
	}

	st := node.State()
	all := state.SecretsOf(st)
	fetchErr := v.Fetch(ctx, all.Keys())

	out := []peerapi.SecretValue{}
	for _, ref := range state.AssignedSecrets(st, host) {
		if !slices.Contains(wanted, ref) {
			continue
		}
		stored, _ := all.Value(ref.Name, ref.Version)
		k := findKey(v.keys.all(), stored.Key)
		if k == nil && stored.Key != "" && !IsLost(fetchErr) {
			continue // a voter that did not answer may have the key
		}
		value, err := k.open(ref.Name, ref.Version, stored.Sealed)
		out = append(out, peerapi.SecretValue{SecretRef: ref, Value: value, Lost: err != nil})
	}
	return out, nil
}

// Open decrypts a value of a secret for this voter's own use.
func (v *Vault) Open(ctx context.Context, st *state.State, name string, version int) ([]byte, error) {
	stored, _ := state.SecretsOf(st).Value(name, version)
	if stored.Key != "" {
		if err := v.Fetch(ctx, []string{stored.Key}); err != nil && !IsLost(err) {
			return nil, err
		}
	}
	value, err := findKey(v.keys.all(), stored.Key).open(name, version, stored.Sealed)
	if err != nil {
		return nil, keyLostError(state.SecretRef{Name: name, Version: version})
	}
	return value, nil
}

// Equal reports whether the stored, encrypted value of a secret decrypts to the given plain text.
func (v *Vault) Equal(name string, stored state.SecretValue, value []byte) bool {
	plain, err := findKey(v.keys.all(), stored.Key).open(name, stored.Version, stored.Sealed)
	return err == nil && subtle.ConstantTimeCompare(plain, value) == 1
}

// keyLostError explains a value that no voter can decrypt.
func keyLostError(ref state.SecretRef) error {
	return fmt.Errorf("read secret %v: no voter has its key; restore a snapshot that has the keys, or run ganglion secret set %s", ref, ref.Name)
}
