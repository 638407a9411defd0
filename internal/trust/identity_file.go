package trust

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

const (
	// identityFile holds all of a host's credentials: one file, so that no crash
	// can leave a key beside another key's certificate.
	identityFile = "identity.json"
	// identityCopy is a backup file with the same content as identityFile. The host's private key exists nowhere else, so
	// one damaged disk block must not destroy it.
	identityCopy = "identity.copy.json"

	identityFormat = 1

	// maxIdentity bounds the file that LoadIdentity reads.
	maxIdentity = 256 << 10
)

// SaveIdentity writes the identity to a file of mode 0600 in dir, and then to a backup copy of that file. It creates
// dir with mode 0700. Each write is atomic and durable.
func SaveIdentity(dir string, i *Identity) error {
	b, err := durable.Marshal(identityFormat, i.Credentials())
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	for _, name := range []string{identityFile, identityCopy} {
		if err == nil {
			err = durable.Replace(filepath.Join(dir, name), b, 0o600)
		}
	}
	if err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	return nil
}

// LoadIdentity reads and validates the file that SaveIdentity wrote. The error wraps fs.ErrNotExist if there is no
// file, and durable.ErrDamaged if it is damaged. A file that other users can read is refused.
func LoadIdentity(dir string) (*Identity, error) {
	return loadIdentity(filepath.Join(dir, identityFile))
}

// RestoreIdentity rewrites the identity file in dir from its backup copy, and returns the identity.
func RestoreIdentity(dir string) (*Identity, error) {
	i, err := loadIdentity(filepath.Join(dir, identityCopy))
	if err != nil {
		return nil, err
	}
	return i, SaveIdentity(dir, i)
}

// CopyIdentity saves the identity again if its backup copy in dir is missing, damaged or outdated.
func CopyIdentity(dir string, i *Identity) error {
	c, err := loadIdentity(filepath.Join(dir, identityCopy))
	if err == nil && sameCertAndGossipKeys(c.cred, i.Credentials()) {
		return nil
	}
	return SaveIdentity(dir, i)
}

func loadIdentity(path string) (*Identity, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	switch {
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("load identity: %s: not a regular file", path)
	case info.Mode().Perm()&0o077 != 0:
		return nil, fmt.Errorf("load identity: %s: mode %04o lets others read the key; run `chmod 600 %s`", path, info.Mode().Perm(), path)
	case info.Size() > maxIdentity:
		return nil, fmt.Errorf("load identity: %s: %w: %d bytes is too large", path, durable.ErrDamaged, info.Size())
	}

	var c Credentials
	if err := durable.Read(path, identityFormat, &c); err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	i, err := NewIdentity(c)
	if err != nil {
		return nil, fmt.Errorf("load identity: %s: %w: %w", path, durable.ErrDamaged, err)
	}
	return i, nil
}
