// Package secretfiles keeps the secrets of copies as files on a tmpfs, for both drivers.
package secretfiles

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Users provides the users who own the secret files of copies.
type Users interface {
	// Reserve returns the uid and gid that the copy runs as. They are not reassigned to another app until Release is called.
	Reserve(ctx context.Context, spec workload.Spec) (uid, gid int, err error)
	Release(ctx context.Context, id workload.CopyID) error
}

// Store implements workload.SecretFiles. A copy's directory is <root>/<app>/<n>.
type Store struct {
	root  string
	err   error // set if none of the candidate root directories is in memory
	users Users

	mu sync.Mutex // held while the parents of the copies' directories are made or removed
}

// New returns a Store that uses the first of the candidate directories that is on a tmpfs or ramfs. It creates nothing yet.
func New(roots []string, users Users) *Store {
	s := &Store{users: users}
	s.root, s.err = chooseRoot(roots)
	return s
}

// Dir implements workload.SecretFiles.
func (s *Store) Dir(id workload.CopyID) (string, error) {
	return filepath.Join(s.root, id.App, strconv.Itoa(id.N)), s.err
}

// Write implements workload.SecretFiles.
func (s *Store) Write(ctx context.Context, spec workload.Spec) error {
	dir, err := s.Dir(spec.ID)
	if err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	// Create the directory before reserving a uid. Cleanup after a crash finds copies by their directories, so the opposite
	// order could leak the reservation.
	if err := s.makeDir(dir); err != nil {
		return fmt.Errorf("write the secrets of %s: %w", spec.ID, err)
	}

	uid, gid, err := s.users.Reserve(ctx, spec)
	if err != nil {
		return err
	}

	err = writeSecrets(dir, spec.Secrets, uid, gid, 0o400)
	if err == nil && spec.Container.OwnNetwork() {
		err = writeWorldReadableSecrets(WorldReadableDirPath(dir), spec.Secrets)
	} else if err == nil {
		// Only a container with its own network gets a second, world-readable set of the secret files. Remove any such set
		// that an earlier version of the app has left.
		err = os.RemoveAll(dir + worldReadableSuffix)
	}
	if err != nil {
		return fmt.Errorf("write the secrets of %s: %w", spec.ID, err)
	}
	return nil
}

// filesSuffix is appended to a copy's secrets directory to name the directory that ReserveFiles returns.
const filesSuffix = ".files"

// ReserveFiles implements workload.SecretFilesDirReserver.
func (s *Store) ReserveFiles(ctx context.Context, spec workload.Spec) (filesDir string, uid, gid int, err error) {
	if secretsDir, err := s.Dir(spec.ID); err == nil {
		// Create the directory before reserving a uid. Cleanup after a crash finds copies by their directories, so the
		// opposite order could leak the reservation.
		if err := s.makeDir(secretsDir); err != nil {
			return "", 0, 0, fmt.Errorf("write the files of %s: %w", spec.ID, err)
		}
		filesDir = secretsDir + filesSuffix
	}
	uid, gid, err = s.users.Reserve(ctx, spec)
	return filesDir, uid, gid, err
}

// worldReadableSuffix names the sibling directory that holds a second, world-readable set of a copy's secret files. For example, the
// secrets in web/0 are duplicated in web/0.open/secrets. See WorldReadableDirPath.
const worldReadableSuffix = ".open"

// WorldReadableDirPath returns the directory with world-readable duplicates of the secrets in dir. Only containers with their own
// network have it. On the host only root can reach it.
func WorldReadableDirPath(secretsDir string) string {
	return filepath.Join(secretsDir+worldReadableSuffix, "secrets")
}

func writeWorldReadableSecrets(dir string, secrets []workload.Secret) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return writeSecrets(dir, secrets, os.Geteuid(), os.Getegid(), 0o444)
}

func (s *Store) makeDir(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := makeRoot(s.root); err != nil {
		return err
	}
	return errors.Join(makeAgentDir(filepath.Dir(dir)), ignoreExist(os.Mkdir(dir, 0o700)))
}

// writeSecrets makes dir hold exactly the secrets. The copy's user owns dir and may have put symlinks there, so each
// file is prepared in the parent, which the agent owns, and then renamed.
func writeSecrets(dir string, secrets []workload.Secret, uid, gid int, mode fs.FileMode) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	stale := map[string]bool{}
	for _, e := range entries {
		stale[e.Name()] = true
	}

	for _, secret := range secrets {
		if secret.Name == "" {
			continue
		}
		delete(stale, secret.Name)
		if err := replaceSecret(dir, secret, uid, gid, mode); err != nil {
			return err
		}
	}
	for name := range stale {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}

	mode |= mode >> 2 // add the execute bit wherever the read bit is set
	if os.Geteuid() != 0 {
		mode |= 0o200 // an unprivileged agent owns the directory, and must be able to update it
	}
	return errors.Join(os.Lchown(dir, uid, gid), os.Chmod(dir, mode))
}

// tempFileSuffix is part of the temporary name of a secret file that is being written. For example, a secret for web/0 is written
// to web/0.new-RANDOM and then renamed.
const tempFileSuffix = ".new-"

func replaceSecret(dir string, secret workload.Secret, uid, gid int, mode fs.FileMode) error {
	if !filepath.IsLocal(secret.Name) || filepath.Base(secret.Name) != secret.Name {
		return fmt.Errorf("%q is not the name of a file", secret.Name)
	}
	f, err := os.OpenFile(dir+tempFileSuffix+rand.Text(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o400)
	if err != nil {
		return err
	}
	_, err = f.Write(secret.Value)
	if err = errors.Join(err, f.Chown(uid, gid), f.Chmod(mode), f.Close()); err == nil {
		err = os.Rename(f.Name(), filepath.Join(dir, secret.Name))
	}
	if err != nil {
		_ = os.Remove(f.Name()) // if this fails, Store.Remove tries again
	}
	return err
}

// Remove implements workload.SecretFiles.
func (s *Store) Remove(ctx context.Context, id workload.CopyID) error {
	dir, err := s.Dir(id)
	if err != nil || checkAgentDir(s.root) != nil {
		return nil //nolint:nilerr // without a root nothing was written
	}
	unfinished, _ := filepath.Glob(dir + tempFileSuffix + "*")
	for _, path := range append(unfinished, dir+worldReadableSuffix, dir+filesSuffix, dir) {
		if err := os.RemoveAll(path); err != nil {
			return fmt.Errorf("remove the secrets of %s: %w", id, err)
		}
	}

	s.mu.Lock()
	if os.Remove(filepath.Dir(dir)) == nil { // fails while other copies of the app still have secrets
		_ = os.Remove(s.root)
	}
	s.mu.Unlock()
	return s.users.Release(ctx, id)
}

// List implements workload.SecretFiles.
func (s *Store) List() (ids []workload.CopyID) {
	if s.err != nil || checkAgentDir(s.root) != nil {
		return nil
	}
	paths, _ := fs.Glob(os.DirFS(s.root), "*/*")
	for _, path := range paths {
		if id, err := workload.ParseCopyID(path); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

func ignoreExist(err error) error {
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}
