package scratch

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	// DirName is the directory of the Store in data_dir.
	DirName = "scratch"
	// Upper is the subdirectory of Store.Dir that holds the files which the copy has written.
	Upper = "upper"

	currentDir    = "current"
	ownerFile     = "owner.json"
	ownerFormat   = 1
	droppedPrefix = ".dropped." // followed by <app>.<n>.<cause>.<random text>
)

// Store is the directory with the scratch files of a host's copies, as <app>.<n>. Calls for one copy must not overlap, except
// those that only read.
type Store string

// Open returns the Store of a data directory. It creates nothing.
func Open(dataDir string) Store { return Store(filepath.Join(dataDir, DirName)) }

func copyName(id workload.CopyID) string { return id.App + "." + strconv.Itoa(id.N) }

func (s Store) copyDir(id workload.CopyID) string { return filepath.Join(string(s), copyName(id)) }

// Dir returns the directory on which a copy runs, or will run.
func (s Store) Dir(id workload.CopyID) string { return layerDirIn(s.copyDir(id)) }

// layerDirIn returns the subdirectory of a copy's directory that is in use. Release 0.6 named it by a hash, and could leave
// an older one beside it. Such a directory keeps its name, because systemd restarts a copy with the paths of its first start.
func layerDirIn(copyDir string) string {
	name, newest := currentDir, time.Time{}
	entries, _ := os.ReadDir(copyDir) // the directory may not exist
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.IsDir() && info.ModTime().After(newest) {
			name, newest = e.Name(), info.ModTime()
		}
	}
	return filepath.Join(copyDir, name)
}

// Has reports whether a copy has a directory in the store. It also returns true if it cannot find out.
func (s Store) Has(id workload.CopyID) bool {
	_, err := os.Lstat(s.copyDir(id))
	return !errors.Is(err, fs.ErrNotExist)
}

// Copies lists the copies that have a directory in the store.
func (s Store) Copies() (ids []workload.CopyID) {
	entries, _ := os.ReadDir(string(s)) // the directory may not exist
	for _, e := range entries {
		if id, err := workload.ParseCopyID(strings.Replace(e.Name(), ".", "/", 1)); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// Owner returns the recorded owner of a copy's files. It is zero if the record is missing or damaged.
func (s Store) Owner(id workload.CopyID) (o Owner, err error) {
	err = durable.Read(filepath.Join(s.copyDir(id), ownerFile), ownerFormat, &o)
	if errors.Is(err, durable.ErrDamaged) {
		return Owner{}, nil
	}
	if err != nil {
		return Owner{}, fmt.Errorf("read the owner of the scratch files: %w", err)
	}
	return o, nil
}

// SetOwner durably records the owner of a copy's files. It does nothing for a copy without a directory.
func (s Store) SetOwner(id workload.CopyID, o Owner) error {
	if !s.Has(id) {
		return nil
	}
	record, err := durable.Marshal(ownerFormat, o)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(s.copyDir(id), ownerFile), record, 0o600)
}

// Remove deletes the directory of a copy that does not run.
func (s Store) Remove(id workload.CopyID) error {
	if err := os.RemoveAll(s.copyDir(id)); err != nil {
		return fmt.Errorf("remove the scratch files: %w", err)
	}
	return nil
}

// Dropped is a directory of scratch files that its copy has lost, and that is not deleted yet.
type Dropped struct {
	Copy  workload.CopyID
	Cause Cause
	path  string
}

// Drop takes the files away from a copy that does not run. It only renames their directory, since deleting can take seconds.
// If it reports false, as on a full disk, the files are still in place, and the caller must delete them before a start.
func (s Store) Drop(id workload.CopyID, cause Cause) (_ Dropped, renamed bool) {
	d := Dropped{id, cause, filepath.Join(string(s), droppedPrefix+copyName(id)+"."+string(cause)+"."+rand.Text())}
	if os.Rename(s.copyDir(id), d.path) != nil {
		return Dropped{id, cause, s.copyDir(id)}, false
	}
	return d, true
}

// ListDropped lists the directories that were dropped and not deleted, as after a kill of the agent.
func (s Store) ListDropped() (list []Dropped) {
	entries, _ := os.ReadDir(string(s)) // the directory may not exist
	for _, e := range entries {
		name, dropped := strings.CutPrefix(e.Name(), droppedPrefix)
		if parts := strings.Split(name, "."); dropped && len(parts) == 4 {
			if id, err := workload.ParseCopyID(parts[0] + "/" + parts[1]); err == nil {
				list = append(list, Dropped{id, Cause(parts[2]), filepath.Join(string(s), e.Name())})
			}
		}
	}
	return list
}

// Measure returns the usage of the dropped files.
func (d Dropped) Measure() Usage { return measure(filepath.Join(layerDirIn(d.path), Upper)) }

// Delete deletes the dropped files.
func (d Dropped) Delete() error {
	if err := os.RemoveAll(d.path); err != nil {
		return fmt.Errorf("remove the scratch files: %w", err)
	}
	return nil
}

// MeasureApp returns the usage of the files of all copies of an app.
func (s Store) MeasureApp(app string) Usage {
	var dirs []string
	for _, id := range s.Copies() {
		if id.App == app {
			dirs = append(dirs, filepath.Join(s.Dir(id), Upper))
		}
	}
	return measure(dirs...)
}
