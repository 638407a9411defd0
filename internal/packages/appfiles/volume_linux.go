package appfiles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// volumeRecord lists the files of a volume that came from its source, the local files that the app declares for it.
type volumeRecord struct {
	Digest string `json:"digest"` // digest of the source package that was last applied completely
	Files  List   `json:"files"`
	// Begun lists the entries that interrupted updates may have written or removed since the last complete update.
	Begun List `json:"begun,omitempty"`
	// Origins says, by path, how each file came into the volume. It omits the files with which the volume was first filled.
	Origins map[string]fileOrigin `json:"origins,omitempty"`
}

// fileOrigin says how a file came into a volume.
type fileOrigin string

const (
	originFirst fileOrigin = ""      // the file came with the first version of the volume's source
	originAdded fileOrigin = "added" // a later version of the source added the file
	originFound fileOrigin = "found" // the app or a user wrote the file
	originLeft  fileOrigin = "left"  // the source no longer has the file, but it was kept in the volume
)

// noSource is the volumeRecord.Digest of a volume that began without a source.
const noSource = "none"

// Volume describes a volume whose declaration has a source (local files to fill it with), an owner or a mode. Its Update
// method applies them.
type Volume struct {
	Own       string // the directory of the copy
	Dir       string // the volume's directory, relative to the copy's directory
	Digest    string // digest of the package that fills the volume; empty if the volume has no source
	Source    string // directory into which the source package is unpacked
	File      string // if the source is a single file: its name inside the volume
	KeepFirst bool   // never remove the files with which the volume was first filled

	Owner *Owner // owner for a new or empty volume; nil means the owner of the copy's directory
	// Mode sets the permissions of a new or empty volume's directory. If the source is a single file, it applies to that
	// file instead. nil keeps the source's permissions.
	Mode   *fs.FileMode
	ForAll bool // make the top directory of a new or empty volume writable by every user
	// Borrowed means that the volume belongs to another app. Volume.Update then only fills it the first time, and leaves
	// later updates to that app.
	Borrowed bool
}

// Update brings the volume up to date with its source, the local files that the app declares for it. It applies only what
// has changed in the source since the last update. It skips files that the app has changed or removed meanwhile, and returns
// their paths. It never removes a file that did not come from the source. A file keeps its owner, and a new one gets the
// owner of its directory. After a crash, the next call finishes or reverts the work.
func (v Volume) Update(ctx context.Context) (skipped []string, err error) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(v.Own), 0o711), os.MkdirAll(v.Own, 0o700)); err != nil {
		return nil, err
	}
	copyDir, err := os.OpenRoot(v.Own)
	if err != nil {
		return nil, err
	}
	defer copyDir.Close()

	rec := v.readRecord(copyDir)
	if v.Digest == "" {
		return nil, v.initWithoutSource(copyDir, rec)
	}
	if rec.Digest == v.Digest && rec.Begun == nil || v.Borrowed && rec.Digest != "" {
		return nil, nil
	}

	src, err := openSourcePackage(v.Source)
	if err != nil {
		return nil, err
	}
	defer src.root.Close()

	list, t := slices.Clone(src.list), &tree{write: src.copyTo, flush: true}
	if list[0].Kind == File && v.File != "" {
		list = List{{Path: ".", Kind: Dir, Mode: 0o755}, list[0]}
		list[1].Path, t.write = v.File, func(to *os.File, _ Entry) error { return src.copyTo(to, src.list[0]) }
	} else if list[0].Kind != Dir || v.File != "" {
		return nil, fmt.Errorf("a volume needs a directory, and one with file a file: %w", ErrNoSource)
	}
	for i, e := range list {
		list[i].Mode = withOwnerWrite(e)
	}

	if t.root, err = v.openOrCreateDir(copyDir, &rec, list[0].Mode); err != nil {
		return nil, err
	}
	defer t.root.Close()
	return v.applyDifference(ctx, copyDir, t, rec, list[1:])
}

// initWithoutSource sets the owner and mode of a volume that is to start empty. It also marks the volume as initialized, so
// that the container runtime does not copy the image's files into it.
func (v Volume) initWithoutSource(copyDir *os.Root, rec volumeRecord) error {
	root, err := v.openOrCreateDir(copyDir, &rec, 0o755)
	if err != nil {
		return err
	}
	defer root.Close()
	if rec.Digest != "" || rec.Begun != nil {
		return nil
	}
	return v.writeRecord(copyDir, volumeRecord{Digest: noSource})
}

// applyDifference compares the new list of source files with the previously recorded one, and applies the changes to the
// volume. It then records the new list.
func (v Volume) applyDifference(ctx context.Context, copyDir *os.Root, t *tree, rec volumeRecord, next List) (skipped []string, err error) {
	todo, expectedOnDisk := rec.difference(next)
	if todo, next, skipped, err = v.excludeFilesToPreserve(t, &rec, todo, next, expectedOnDisk); err != nil {
		return nil, err
	}

	// Record the planned changes first, so that after a crash they are not mistaken for changes that the app has made.
	rec.Begun = append(rec.Begun, slices.DeleteFunc(slices.Clone(todo), func(e Entry) bool { return slices.Contains(expectedOnDisk[e.Path], e) })...)
	if err := v.writeRecord(copyDir, rec); err != nil {
		return nil, err
	}

	for i, e := range todo {
		if existing, _ := t.lstat(e.Path); existing != nil && kindOf(existing) == e.Kind && e.Kind != Link {
			todo[i].Mode |= existing.Mode() & 0o022 // keep the file's group and world write bits, which Pack strips from every source
		} else if e.Path == v.File && v.Mode != nil {
			todo[i].Mode = *v.Mode
		}
	}
	refused, err := t.applyEntries(ctx, todo, func(e Entry, existing fs.FileInfo) (Owner, bool) {
		owner, _ := t.parentOwner(e.Path)
		if existing != nil {
			owner = ownerOf(existing)
		}
		return owner, t.matches(existing, e) || t.matchesAny(existing, expectedOnDisk[e.Path])
	})
	if err != nil {
		return nil, err
	}

	listed := next.ByPath()
	maps.DeleteFunc(rec.Origins, func(name string, _ fileOrigin) bool { return listed[name].Kind == "" })
	skipped = append(skipped, refused...)
	slices.Sort(skipped)
	return skipped, v.writeRecord(copyDir, volumeRecord{Digest: v.Digest, Files: next, Origins: rec.Origins})
}

// excludeFilesToPreserve drops the planned changes that would delete a protected file, such as one that the app has written.
// It also notes in the record how each file came into the volume. A file that is spared stays in the list of tracked files,
// so that a later version of the source can still replace it.
func (v Volume) excludeFilesToPreserve(
	t *tree, rec *volumeRecord, changes, newFiles List, expectedOnDisk map[string]List,
) (safeChanges, trackedFiles List, preservedPaths []string, _ error) {
	if rec.Origins == nil {
		rec.Origins = map[string]fileOrigin{}
	}
	for _, e := range changes {
		existing, err := t.lstat(e.Path)
		if err != nil {
			return nil, nil, nil, err
		}
		recorded, oldOrigin := expectedOnDisk[e.Path][0], rec.Origins[e.Path]
		switch {
		case existing == nil:
			if recorded.Kind == "" && rec.Digest != "" {
				rec.Origins[e.Path] = originAdded
			}
		case !t.matchesAny(existing, expectedOnDisk[e.Path]):
			if rec.Origins[e.Path] = originFound; t.matches(existing, e) {
				continue
			}
		case kindOf(existing) != e.Kind && oldOrigin != originAdded && (oldOrigin != originFirst || v.KeepFirst):
			if rec.Origins[e.Path] = originLeft; oldOrigin != originLeft {
				preservedPaths = append(preservedPaths, e.Path)
			}
			if e.Kind == "" && recorded.Kind != "" {
				newFiles = append(newFiles, recorded)
			}
			continue
		}
		safeChanges = append(safeChanges, e)
	}
	return safeChanges, newFiles, preservedPaths, nil
}

func (t *tree) matchesAny(info fs.FileInfo, states List) bool {
	return slices.ContainsFunc(states, func(e Entry) bool { return t.matches(info, e) })
}

// openOrCreateDir opens the volume's directory. A missing directory is created, and the record of the files written there earlier is
// then cleared. An empty volume that was never initialized gets its declared owner and mode.
func (v Volume) openOrCreateDir(copyDir *os.Root, rec *volumeRecord, mode fs.FileMode) (*os.Root, error) {
	t := &tree{root: copyDir}
	owner, _ := t.parentOwner(".")
	for _, dir := range []string{path.Dir(v.Dir), v.Dir} {
		info, err := t.lstat(dir)
		if err == nil && info == nil {
			*rec, err = volumeRecord{}, errors.Join(copyDir.Mkdir(dir, 0o700), setDirOwnerAndMode(copyDir, dir, 0o700, owner))
		} else if err == nil && !info.IsDir() {
			err = fmt.Errorf("%s is not a directory; remove it", filepath.Join(v.Own, dir))
		}
		if err != nil {
			return nil, err
		}
	}

	dir, err := copyDir.OpenFile(v.Dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	if _, err := dir.Readdirnames(1); errors.Is(err, io.EOF) && rec.Digest == "" {
		if v.Owner != nil {
			owner = *v.Owner
		}
		if v.ForAll {
			mode = 0o777
		} else if v.Mode != nil && v.File == "" {
			mode = *v.Mode
		}
		if err := errors.Join(owner.chownIfRoot(dir.Chown), dir.Chmod(mode)); err != nil {
			return nil, err
		}
	}
	return copyDir.OpenRoot(v.Dir)
}

// withOwnerWrite returns the mode of an entry with read and write permission for its owner added.
func withOwnerWrite(e Entry) fs.FileMode {
	switch e.Kind {
	case Dir:
		return e.Mode | 0o700
	case File:
		return e.Mode | 0o600
	}
	return 0
}

// difference returns the files that must be written or removed to get from the recorded list to the new one. For each path
// it also returns what ganglion itself may have left there, which can be several versions after an interrupted update. A
// file that matches none of them was changed by the app.
func (r volumeRecord) difference(next List) (todo List, expectedOnDisk map[string]List) {
	oldByPath, newByPath := r.Files.ByPath(), next.ByPath()
	expectedOnDisk = map[string]List{}
	note := func(name string) {
		if expectedOnDisk[name] == nil {
			before, after := oldByPath[name], newByPath[name]
			before.Path, after.Path = name, name
			todo, expectedOnDisk[name] = append(todo, after), List{before}
		}
	}

	for _, e := range slices.Concat(r.Files, next) {
		if oldByPath[e.Path] != newByPath[e.Path] {
			note(e.Path)
		}
	}
	for _, e := range r.Begun {
		note(e.Path)
		expectedOnDisk[e.Path] = append(expectedOnDisk[e.Path], e)
		if before := oldByPath[e.Path]; before.Kind != "" && before.Kind != e.Kind { // a change of kind removes the old file first, so a crash may have left none
			expectedOnDisk[e.Path] = append(expectedOnDisk[e.Path], Entry{Path: e.Path})
		}
	}
	return todo, expectedOnDisk
}

// readRecord reads the list of files that ganglion has written into the volume. The app can modify that list, so it is
// validated. If it is missing or invalid, the result is empty, and existing files are treated as the app's own.
func (v Volume) readRecord(copyDir *os.Root) (r volumeRecord) {
	data, err := readRegular(copyDir, v.Dir+workload.SourceRecord, 4*maxList)
	invalid := func(e Entry) bool { return e.Path == "." || !validPath(e.Path) }
	if err != nil || json.Unmarshal(data, &r) != nil || slices.ContainsFunc(r.Files, invalid) || slices.ContainsFunc(r.Begun, invalid) {
		return volumeRecord{}
	}
	return r
}

func (v Volume) writeRecord(copyDir *os.Root, r volumeRecord) error {
	data, _ := json.Marshal(r) // cannot fail: the record holds only strings, numbers and booleans
	name := v.Dir + workload.SourceRecord
	if err := copyDir.RemoveAll(name + ".new"); err != nil {
		return err
	}
	f, err := copyDir.OpenFile(name+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return copyDir.Rename(name+".new", name) // not flushed here: an update syncs the file system before it changes any file
}
