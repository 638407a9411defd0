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

	"github.com/ganglion-mesh/ganglion/workload"
)

// volumeRecord lists the files of a volume that came from its source, the local files that the app declares for it.
type volumeRecord struct {
	Digest string `json:"digest"` // of the source that was last applied in full
	Files  List   `json:"files"`
	// Begun has the entries that unfinished updates may have written or removed since.
	Begun List `json:"begun,omitempty"`
	// Origins says, by path, how each file came into the volume. It omits the files of the first source.
	Origins map[string]origin `json:"origins,omitempty"`
}

// origin says how a file came into a volume.
type origin string

const (
	originFirst origin = ""      // with the first source
	originAdded origin = "added" // with a later source
	originFound origin = "found" // the app or a user has written it
	originLeft  origin = "left"  // the source no longer has it, but it was kept
)

// noSource is the volumeRecord.Digest of a volume that began without a source.
const noSource = "none"

// Volume is a volume whose declaration has a source, an owner or a mode, which Update applies.
type Volume struct {
	Own       string // the directory of the copy
	Dir       string // of the volume, in Own
	Digest    string // of the source; empty: it has none
	Source    string // the directory of its unpacked package
	File      string // the name for a source that is one file
	KeepFirst bool   // the files of the first source are never removed

	Owner  *Owner       // of a volume that is new or empty; nil: that of Own
	Mode   *fs.FileMode // of such a volume, or of its File; nil: as in the source
	ForAll bool         // every user may write to the top of such a volume
	// Borrowed means that the volume belongs to another app. Update then only writes its first files, and leaves later
	// updates to that app.
	Borrowed bool
}

// Update applies the difference between the source that the volume last got and its current one. It leaves alone each
// file that the app has changed or removed meanwhile, and returns those paths. It removes only files that a source has
// made. A file keeps its owner, and a new one gets the owner of its directory. After a crash, the next call finishes or
// reverts the work.
func (v Volume) Update(ctx context.Context) (kept []string, err error) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(v.Own), 0o711), os.MkdirAll(v.Own, 0o700)); err != nil {
		return nil, err
	}
	own, err := os.OpenRoot(v.Own)
	if err != nil {
		return nil, err
	}
	defer own.Close()

	rec := v.readRecord(own)
	if v.Digest == "" {
		return nil, v.initWithoutSource(own, rec)
	}
	if rec.Digest == v.Digest && rec.Begun == nil || v.Borrowed && rec.Digest != "" {
		return nil, nil
	}

	src, err := openSource(v.Source)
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

	if t.root, err = v.open(own, &rec, list[0].Mode); err != nil {
		return nil, err
	}
	defer t.root.Close()
	return v.applyDifference(ctx, own, t, rec, list[1:])
}

// initWithoutSource gives a volume without a source its owner and mode. It also writes a record, which keeps the volume
// from being filled with the files of an image.
func (v Volume) initWithoutSource(own *os.Root, rec volumeRecord) error {
	root, err := v.open(own, &rec, 0o755)
	if err != nil {
		return err
	}
	defer root.Close()
	if rec.Digest != "" || rec.Begun != nil {
		return nil
	}
	return v.writeRecord(own, volumeRecord{Digest: noSource})
}

// applyDifference changes the files in t from the state in the record to the list next, and saves the new record.
func (v Volume) applyDifference(ctx context.Context, own *os.Root, t *tree, rec volumeRecord, next List) (kept []string, err error) {
	todo, untouched := rec.difference(next)
	if todo, next, kept, err = v.excludeAppFiles(t, &rec, todo, next, untouched); err != nil {
		return nil, err
	}

	// Record the planned changes first, so that after a crash they are not taken for the app's.
	rec.Begun = append(rec.Begun, slices.DeleteFunc(slices.Clone(todo), func(e Entry) bool { return slices.Contains(untouched[e.Path], e) })...)
	if err := v.writeRecord(own, rec); err != nil {
		return nil, err
	}

	for i, e := range todo {
		if now, _ := t.lstat(e.Path); now != nil && kindOf(now) == e.Kind && e.Kind != Link {
			todo[i].Mode |= now.Mode() & 0o022 // no source has these bits
		} else if e.Path == v.File && v.Mode != nil {
			todo[i].Mode = *v.Mode
		}
	}
	refused, err := t.applyEntries(ctx, todo, func(e Entry, now fs.FileInfo) (Owner, bool) {
		owner, _ := t.parentOwner(e.Path)
		if now != nil {
			owner = ownerOf(now)
		}
		return owner, t.matches(now, e) || t.matchesAny(now, untouched[e.Path])
	})
	if err != nil {
		return nil, err
	}

	listed := next.ByPath()
	maps.DeleteFunc(rec.Origins, func(name string, _ origin) bool { return listed[name].Kind == "" })
	kept = append(kept, refused...)
	slices.Sort(kept)
	return kept, v.writeRecord(own, volumeRecord{Digest: v.Digest, Files: next, Origins: rec.Origins})
}

// excludeAppFiles records the origins of the files in todo, and returns todo without the files that must stay as they
// are. listed is next plus the unchanged files that stay although the source has dropped them, so that a later source
// can replace them.
func (v Volume) excludeAppFiles(t *tree, rec *volumeRecord, todo, next List, untouched map[string]List) (rest, listed List, kept []string, _ error) {
	if rec.Origins == nil {
		rec.Origins = map[string]origin{}
	}
	for _, e := range todo {
		now, err := t.lstat(e.Path)
		if err != nil {
			return nil, nil, nil, err
		}
		was, from := untouched[e.Path][0], rec.Origins[e.Path]
		switch {
		case now == nil:
			if was.Kind == "" && rec.Digest != "" {
				rec.Origins[e.Path] = originAdded
			}
		case !t.matchesAny(now, untouched[e.Path]):
			if rec.Origins[e.Path] = originFound; t.matches(now, e) {
				continue
			}
		case kindOf(now) != e.Kind && from != originAdded && (from != originFirst || v.KeepFirst):
			if rec.Origins[e.Path] = originLeft; from != originLeft {
				kept = append(kept, e.Path)
			}
			if e.Kind == "" && was.Kind != "" {
				next = append(next, was)
			}
			continue
		}
		rest = append(rest, e)
	}
	return rest, next, kept, nil
}

func (t *tree) matchesAny(info fs.FileInfo, states List) bool {
	return slices.ContainsFunc(states, func(e Entry) bool { return t.matches(info, e) })
}

// open opens the volume's directory, and makes it if it is missing; rec is then reset. An empty volume without a record
// gets its owner and mode.
func (v Volume) open(own *os.Root, rec *volumeRecord, mode fs.FileMode) (*os.Root, error) {
	t := &tree{root: own}
	owner, _ := t.parentOwner(".")
	for _, dir := range []string{path.Dir(v.Dir), v.Dir} {
		info, err := t.lstat(dir)
		if err == nil && info == nil {
			*rec, err = volumeRecord{}, errors.Join(own.Mkdir(dir, 0o700), setDirOwnerAndMode(own, dir, 0o700, owner))
		} else if err == nil && !info.IsDir() {
			err = fmt.Errorf("%s is not a directory; remove it", filepath.Join(v.Own, dir))
		}
		if err != nil {
			return nil, err
		}
	}

	dir, err := own.OpenFile(v.Dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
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
		if err := errors.Join(owner.apply(dir.Chown), dir.Chmod(mode)); err != nil {
			return nil, err
		}
	}
	return own.OpenRoot(v.Dir)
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

// difference returns the entries that must be written or removed to get from the record to next. For each of their
// paths, untouched lists the states that mean that the app has not changed the file.
func (r volumeRecord) difference(next List) (todo List, untouched map[string]List) {
	was, is := r.Files.ByPath(), next.ByPath()
	untouched = map[string]List{}
	note := func(name string) {
		if untouched[name] == nil {
			before, after := was[name], is[name]
			before.Path, after.Path = name, name
			todo, untouched[name] = append(todo, after), List{before}
		}
	}

	for _, e := range slices.Concat(r.Files, next) {
		if was[e.Path] != is[e.Path] {
			note(e.Path)
		}
	}
	for _, e := range r.Begun {
		note(e.Path)
		untouched[e.Path] = append(untouched[e.Path], e)
		if before := was[e.Path]; before.Kind != "" && before.Kind != e.Kind { // replaced in two steps
			untouched[e.Path] = append(untouched[e.Path], Entry{Path: e.Path})
		}
	}
	return todo, untouched
}

// readRecord reads the volume's record. It returns the empty record if there is none, or if the copy has damaged it.
// Files that differ from the source then count as the app's.
func (v Volume) readRecord(own *os.Root) (r volumeRecord) {
	data, err := readRegular(own, v.Dir+workload.SourceRecord, 4*maxList)
	invalid := func(e Entry) bool { return e.Path == "." || !validPath(e.Path) }
	if err != nil || json.Unmarshal(data, &r) != nil || slices.ContainsFunc(r.Files, invalid) || slices.ContainsFunc(r.Begun, invalid) {
		return volumeRecord{}
	}
	return r
}

func (v Volume) writeRecord(own *os.Root, r volumeRecord) error {
	data, _ := json.Marshal(r) // plain values
	name := v.Dir + workload.SourceRecord
	if err := own.RemoveAll(name + ".new"); err != nil {
		return err
	}
	f, err := own.OpenFile(name+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return own.Rename(name+".new", name) // the first flush of an update covers the rename
}
