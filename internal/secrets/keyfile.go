package secrets

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// fileFormat is the format of the files of this package.
const fileFormat = 1

// keyFileNames are two files with the same content. The only voter of a mesh must not lose all
// secrets to one damaged disk block.
var keyFileNames = [...]string{"secret-keys.json", "secret-keys.copy.json"}

// keyFile holds the wrapping keys of this host. It is safe for concurrent use.
type keyFile struct {
	dir string

	mu   sync.Mutex
	keys []key // the newest last
}

type storedKeys struct {
	Keys [][]byte `json:"keys"`
}

// load reads both key files, and rewrites them if one is damaged or lacks keys.
func (f *keyFile) load(log *slog.Logger) error {
	var read [len(keyFileNames)]storedKeys
	for i, name := range keyFileNames {
		err := durable.ReadOrQuarantine(filepath.Join(f.dir, name), fileFormat, &read[i],
			log, "the keys of secrets are taken from the other copy, or from another voter")
		if err != nil {
			return err
		}
		f.keys = mergeKeys(f.keys, read[i].Keys)
	}
	if len(f.keys) > 0 {
		forbidCoreDumps()
	}
	if len(read[0].Keys) != len(read[1].Keys) {
		if err := f.save(f.keys); err != nil {
			log.Warn("fix the copy of the keys of secrets", "error", err)
		}
	}
	return nil
}

func mergeKeys(keys []key, more [][]byte) []key {
	keys = slices.Clone(keys)
	for _, k := range more {
		if findKey(keys, key(k).id()) == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

func findKey(keys []key, id string) key {
	if i := slices.IndexFunc(keys, func(k key) bool { return k.id() == id }); i >= 0 {
		return keys[i]
	}
	return nil
}

func keyBytes(keys []key) (out [][]byte) {
	for _, k := range keys {
		out = append(out, k)
	}
	return out
}

func (f *keyFile) all() []key {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.keys
}

// missingIDs returns the ids whose keys are not in the file.
func (f *keyFile) missingIDs(ids []string) []string {
	keys := f.all()
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return findKey(keys, id) != nil })
}

// add stores a key durably, and only then makes it usable.
func (f *keyFile) add(k key) error {
	forbidCoreDumps()
	f.mu.Lock()
	defer f.mu.Unlock()
	next := mergeKeys(f.keys, [][]byte{k})
	if err := f.save(next); err != nil {
		return err
	}
	f.keys = next
	return nil
}

func (f *keyFile) save(keys []key) error {
	b, err := durable.Marshal(fileFormat, storedKeys{keyBytes(keys)})
	for _, name := range keyFileNames {
		if err == nil {
			err = durable.Replace(filepath.Join(f.dir, name), b, 0o600)
		}
	}
	if err != nil {
		return fmt.Errorf("save the keys of secrets: %w", err)
	}
	return nil
}

// deleteAll deletes all keys.
func (f *keyFile) deleteAll() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, name := range keyFileNames {
		if err := removeDurably(filepath.Join(f.dir, name)); err != nil {
			return fmt.Errorf("delete the keys of secrets: %w", err)
		}
	}
	f.keys = nil
	return nil
}

// removeDurably durably removes a file, and a damaged version that was set aside.
func removeDurably(path string) error {
	for _, p := range []string{path + durable.DamagedSuffix, path} {
		if err := os.Remove(p); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return durable.SyncDir(filepath.Dir(path))
}
