package secrets

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"golang.org/x/crypto/chacha20poly1305"
	"golang.org/x/sys/unix"
)

// key is a key of XChaCha20-Poly1305. fmt prints only its id.
type key []byte

func newKey() key {
	k := make(key, chacha20poly1305.KeySize)
	_, _ = rand.Read(k) // never fails
	return k
}

// id returns the key's hash, which names it in the Raft log and lets a receiver verify it.
func (k key) id() string {
	sum := sha256.Sum256(append([]byte("ganglion secret key\x00"), k...))
	return hex.EncodeToString(sum[:16])
}

func (k key) String() string   { return "key " + k.id() }
func (k key) GoString() string { return k.String() }

// errUnreadable is the error of any failed decryption. It has no detail, because that would describe the ciphertext.
var errUnreadable = errors.New("the key does not open it, or it is damaged")

// encrypt returns a random nonce followed by the ciphertext.
func (k key) encrypt(plain, associated []byte) ([]byte, error) {
	aead, err := chacha20poly1305.NewX(k)
	if err != nil {
		return nil, err
	}
	nonce := make([]byte, aead.NonceSize())
	_, _ = rand.Read(nonce) // never fails
	return aead.Seal(nonce, nonce, plain, associated), nil
}

func (k key) decrypt(sealed, associated []byte) ([]byte, error) {
	aead, err := chacha20poly1305.NewX(k)
	if err != nil || len(sealed) < aead.NonceSize() {
		return nil, errUnreadable
	}
	plain, err := aead.Open([]byte{}, sealed[:aead.NonceSize()], sealed[aead.NonceSize():], associated)
	if err != nil {
		return nil, errUnreadable
	}
	return plain, nil
}

// wrappedSize is the size of an encrypted data key.
const wrappedSize = chacha20poly1305.NonceSizeX + chacha20poly1305.KeySize + chacha20poly1305.Overhead

// associatedData returns the AEAD associated data of a value. It keeps a ciphertext from being used for another secret
// or another version.
func associatedData(name string, version int) []byte {
	return fmt.Appendf(nil, "ganglion secret\x00%s\x00%d", name, version)
}

// seal encrypts a value with a new data key. The result is that key, encrypted with k, followed by
// the encrypted value.
func (k key) seal(name string, version int, value []byte) ([]byte, error) {
	data := newKey()
	wrapped, err := k.encrypt(data, associatedData(name, version))
	if err != nil {
		return nil, err
	}
	sealed, err := data.encrypt(value, associatedData(name, version))
	return append(wrapped, sealed...), err
}

// open is the inverse of seal.
func (k key) open(name string, version int, sealed []byte) ([]byte, error) {
	if len(sealed) < wrappedSize {
		return nil, errUnreadable
	}
	data, err := k.decrypt(sealed[:wrappedSize], associatedData(name, version))
	if err != nil {
		return nil, err
	}
	return key(data).decrypt(sealed[wrappedSize:], associatedData(name, version))
}

// forbidCoreDumps keeps the memory of this process out of core dumps. Programs that it executes
// do not inherit that.
func forbidCoreDumps() {
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // cannot fail with these arguments
}
