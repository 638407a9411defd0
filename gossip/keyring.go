package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"
)

// Keyring holds the encryption keys of a Pool, which may change while the pool runs. The keys are neither written to
// disk nor sent by serf. A Keyring is safe for concurrent use.
type Keyring struct {
	mu   sync.Mutex // serializes calls of Set
	ring *memberlist.Keyring
}

// NewKeyring returns a Keyring that encrypts with the primary key and decrypts with either key. The secondary key is
// optional.
func NewKeyring(primary, secondary []byte) (*Keyring, error) {
	k := &Keyring{ring: &memberlist.Keyring{}}
	return k, k.Set(primary, secondary)
}

// Set replaces the keys. The pool then encrypts with the primary key and decrypts with either key. The secondary key is
// optional.
func (k *Keyring) Set(primary, secondary []byte) error {
	err := memberlist.ValidateKey(primary)
	if len(secondary) > 0 {
		err = errors.Join(err, memberlist.ValidateKey(secondary))
	}
	if err != nil {
		return fmt.Errorf("set gossip keys: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	err = errors.Join(k.ring.AddKey(primary), k.ring.UseKey(primary))
	retired := func(key []byte) bool { return !bytes.Equal(key, primary) && !bytes.Equal(key, secondary) }
	// Only the last key can be removed safely: RemoveKey shifts the others in a list that readers hold.
	for keys := k.ring.GetKeys(); err == nil && slices.ContainsFunc(keys, retired); keys = k.ring.GetKeys() {
		err = k.ring.RemoveKey(keys[len(keys)-1])
	}
	if err == nil && len(secondary) > 0 {
		err = k.ring.AddKey(secondary)
	}
	return err
}
