package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// filesDir is the directory in Config.Dir with the files of apps, as <app>.<n>.
const filesDir = "files"

// maxFilledSize bounds the content of an app's file after its placeholders are filled.
const maxFilledSize = 4 << 20

func (c *Config) appFilesDir(id workload.CopyID) appfiles.FilesDir {
	return appfiles.FilesDir(filepath.Join(c.Dir, filesDir, id.App+"."+strconv.Itoa(id.N)))
}

// sourceDownloadState returns the download state of the artifact that a file or volume has as its source.
func (c *Config) sourceDownloadState(digest string) packages.State {
	return c.Packages.Get(state.Package{Artifact: digest}.Run())
}

// packageDownloadState returns the download state of the artifact or image that a copy runs. The state is ready only once
// the packages with the copy's files and initial volume contents have arrived too.
func (c *Config) packageDownloadState(assigned *copyAssignment) packages.State {
	st, sources := c.Packages.Get(assigned.app.Run), assigned.app.Sources()
	for _, s := range assigned.seeds {
		if s.digest != "" {
			sources = append(sources, s.digest)
		}
	}
	for _, digest := range sources {
		if source := c.sourceDownloadState(digest); !source.Ready && (st.Ready || source.Failed && !st.Failed) {
			st.Ready, st.Failed, st.Why = false, source.Failed, source.Why
		}
	}
	return st
}

// fillFiles fills the placeholders in the app's files. It must run after fillSecrets.
func (f *placeholderFiller) fillFiles() {
	assigned := f.assignment
	assigned.contents = map[string]workload.Secret{}
	for _, key := range slices.Sorted(maps.Keys(assigned.app.Files)) {
		file, size := assigned.app.Files[key], 0
		text, err := syntax.Expand(file.Content, func(name string) (string, error) {
			secret, ok := syntax.ParseSecretValue(name)
			if !ok {
				return f.lookup(name)
			}
			value, _ := f.secretValue(secret) // fillSecrets has already recorded a missing secret
			if size += len(value); size > maxFilledSize {
				return "", fmt.Errorf("the values of secrets exceed %v", intent.Bytes(maxFilledSize))
			}
			return string(value), nil
		})
		if err != nil {
			f.err = cmp.Or(f.err, fmt.Errorf("file %s: %w", key, err))
		}
		assigned.contents[key] = workload.Secret{Name: key, Value: []byte(text)}
		if file.Writable && !path.IsAbs(key) && assigned.spec.Container == nil {
			assigned.spec.Settings.WritableFiles = f.cfg.appFilesDir(assigned.id).DirectAccessDir()
		}
	}
}

// writtenFiles is the outcome of the last write of a copy's files by this agent process.
type writtenFiles struct {
	generation uint64
	binds      []workload.Bind
}

// prepareFileBindMounts writes the files of a copy that is not running, and returns their bind mounts. A fast restart skips files that
// are known to be up to date.
func (r *runner) prepareFileBindMounts(ctx context.Context, fastRestart bool) ([]workload.Bind, error) {
	if fastRestart && r.files.generation == r.assignment.spec.Generation && (r.secrets.exist || !r.secrets.reserved) {
		return r.files.binds, nil
	}
	err := r.writeFiles(ctx, false)
	return r.files.binds, err
}

// writeFiles writes the files that the app declares, such as configuration files. For a running copy, it fails if the files
// would require new mounts.
func (r *runner) writeFiles(ctx context.Context, running bool) error {
	assigned, disk := &r.assignment, r.m.cfg.appFilesDir(r.id)
	if r.files, r.secrets.reserved = (writtenFiles{}), false; len(assigned.app.Files) == 0 {
		r.removeFiles()
		r.files.generation = assigned.spec.Generation
		return nil
	}

	memory, user, err := r.secrets.reserveUser(ctx, assigned.spec)
	if r.secrets.reserved = memory != ""; err != nil {
		return err
	}

	// Files that hold a secret go to memory, and all others to the disk.
	items, binds := map[appfiles.FilesDir][]appfiles.DeclaredFile{}, []workload.Bind{}
	for _, key := range slices.Sorted(maps.Keys(assigned.app.Files)) {
		item, err := r.fileItem(key, user)
		if err != nil {
			return fmt.Errorf("write file %s: %w", key, err)
		}
		place := disk
		if assigned.app.Files[key].Secrets() != nil {
			if place = memory; memory == "" {
				return &workload.StartError{ID: r.id, Err: fmt.Errorf("write file %s: it holds a secret, and %w", key, errNoSecrets)}
			}
		}
		items[place] = append(items[place], item)
		if !item.Open {
			binds = append(binds, workload.Bind{Source: place.Path(item), Path: r.pathOfFile(key), ReadOnly: !item.Writable})
		} else if place == memory {
			items[disk] = append(items[disk], appfiles.DeclaredFile{Key: key, Open: true, Link: memory.Path(item), Owner: user})
		}
	}

	if running && slices.ContainsFunc(binds, func(b workload.Bind) bool { return !slices.ContainsFunc(r.checks.binds, b.Equal) }) {
		return errors.New("its files need other mounts")
	}

	top := filepath.Dir(string(disk))
	err = errors.Join(os.MkdirAll(top, 0o711), os.Chmod(top, 0o711)) //nolint:gosec // copies pass through
	if err == nil && memory != "" {
		err = memory.Write(ctx, items[memory], user, running)
	}
	if err == nil {
		err = disk.Write(ctx, items[disk], user, running)
	}
	if err == nil && !running {
		err = r.restoreChangedFiles(ctx, items[disk])
	}
	if err == nil {
		r.files = writtenFiles{assigned.spec.Generation, binds}
	}
	return r.wrapMissingSourceError(err)
}

// wrapMissingSourceError turns a missing source into a workload.StartError, because retrying the start would not help.
func (r *runner) wrapMissingSourceError(err error) error {
	if errors.Is(err, appfiles.ErrNoSource) {
		return &workload.StartError{ID: r.id, Err: err}
	}
	return err
}

// pathOfFile returns the path at which the copy sees a file.
func (r *runner) pathOfFile(key string) string {
	if path.IsAbs(key) {
		return key
	}
	return path.Join(r.m.cfg.appFilesDir(r.id).DirectAccessDir(), key)
}

func (r *runner) fileItem(key string, user appfiles.Owner) (appfiles.DeclaredFile, error) {
	assigned := &r.assignment
	file := assigned.app.Files[key]
	item := appfiles.DeclaredFile{
		Key: key, Open: assigned.isFileProvidedWithoutMount(key), Content: assigned.contents[key].Value,
		Owner: user, Writable: file.Writable, Epoch: strconv.FormatUint(assigned.created, 10),
	}
	if file.Source != "" {
		st := r.m.cfg.sourceDownloadState(file.Source)
		if item.Source = st.Dir; !st.Ready {
			return item, errors.New(st.Why)
		}
	}

	if file.Writable {
		item.Owner = r.expectedWriterOfPath(r.pathOfFile(key), user)
	} else { // Read-only files are written without fsync, so a power loss can corrupt them. Tag them with the boot id, which forces a check after each reboot.
		boot, _ := r.m.cfg.BootClock()
		item.Epoch, item.ForAll = boot, user.UID == 0 && file.Owner == "" // readable by all if the copy starts as root, since it may switch to any user
	}
	item.Owner, item.Mode = ownerAndMode(file, item.Owner)

	// Record which other mounts of the copy lie below this path.
	inside := append(slices.Collect(maps.Keys(assigned.app.Files)), assigned.app.Run.Dir)
	for _, v := range assigned.app.Volumes {
		inside = append(inside, v.Path)
	}
	for _, t := range assigned.app.Run.Tmpfs {
		inside = append(inside, t.Path)
	}
	for _, p := range slices.AppendSeq(inside, maps.Keys(assigned.app.Mounts)) {
		if below, ok := strings.CutPrefix(path.Clean(p), key+"/"); ok {
			item.Covered = append(item.Covered, below)
		}
	}
	return item, nil
}

// isFileProvidedWithoutMount reports whether a file is placed in the copy's files directory instead of being mounted; see appfiles.DeclaredFile.Open.
func (a copyAssignment) isFileProvidedWithoutMount(filePath string) bool {
	return !path.IsAbs(filePath) && a.spec.Container == nil
}

// ownerAndMode returns the owner and mode that a file declares. The owner defaults to the given one, and the mode to nil.
func ownerAndMode(file intent.File, owner appfiles.Owner) (_ appfiles.Owner, mode *fs.FileMode) {
	if n, ok := file.Permissions(); ok {
		mode = new(fs.FileMode(n))
	}
	if uid, gid, ok := file.IDs(); ok && gid < 0 {
		owner.UID = uid
	} else if ok {
		owner = appfiles.Owner{UID: uid, GID: gid}
	}
	return owner, mode
}

// expectedWriterOfPath guesses which user will write to a path inside the copy. A container that starts as root often drops
// privileges later. For such a container, the best guess is the path's owner in the image.
func (r *runner) expectedWriterOfPath(copyPath string, user appfiles.Owner) appfiles.Owner {
	if spec := r.assignment.spec; spec.Container != nil && user.UID == 0 {
		if owner, err := appfiles.FileOwnerInImage(filepath.Join(spec.Package, image.RootDir), copyPath); err == nil {
			return owner
		}
	}
	return user
}

// removeFiles removes the files that the copy has on the disk.
func (r *runner) removeFiles() {
	r.files = writtenFiles{}
	r.m.removeFiles(r.id)
}

func (m *Manager) removeFiles(id workload.CopyID) {
	if err := os.RemoveAll(string(m.cfg.appFilesDir(id))); err != nil {
		m.log.Warn("remove the files of a copy", "copy", id.String(), "error", err)
	}
}

// removeStrayFiles removes the files and the state of copies that left this host while no agent ran.
// Only the goroutine that launches runners may call it.
func (m *Manager) removeStrayFiles() {
	entries, _ := os.ReadDir(filepath.Join(m.cfg.Dir, filesDir)) // the directory may not exist
	for _, e := range entries {
		if id, err := workload.ParseCopyID(strings.Replace(e.Name(), ".", "/", 1)); err == nil && !m.hasCopy(id) {
			m.removeFiles(id)
		}
	}
	entries, _ = os.ReadDir(filepath.Join(m.cfg.Dir, restartStateDir))
	for _, e := range entries {
		name, _, _ := strings.Cut(strings.Replace(e.Name(), ".", "/", 1), ".")
		if id, err := workload.ParseCopyID(name); err == nil && !m.hasCopy(id) {
			_ = os.Remove(filepath.Join(m.cfg.Dir, restartStateDir, e.Name())) // on failure, the next start of the agent tries again
		}
	}
}
