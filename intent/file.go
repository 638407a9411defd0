package intent

import (
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// File is a file or a directory that is deployed with an app. Its key in App.Files is the path at which the copy sees
// it: absolute, or relative to ${files.dir}. It has a Source or a Content; with neither it is an empty file.
type File struct {
	// Source is a local file or directory. apply uploads it as a package, and replaces the path by the package's digest,
	// sha256:….
	Source string `json:"source,omitempty"`
	// Content is the text of a file. It may hold placeholders, and the values of secrets.
	Content string `json:"content,omitempty"`
	Mode    string `json:"mode,omitempty"`  // octal permissions; default: the mode of Source, or "0444"
	Owner   string `json:"owner,omitempty"` // UID or UID:GID; default: the copy's user
	// Writable lets the copy change the file. The changes last until the file's declaration changes,
	// and move with the copy.
	Writable bool   `json:"writable,omitempty"`
	OnChange string `json:"on_change,omitempty"` // how a copy gets a changed file, with the same values as for a secret; default OnChangeRestart
}

// Permissions returns Mode as a number. ok is false if Mode is empty or invalid.
func (file File) Permissions() (mode uint32, ok bool) {
	n, err := strconv.ParseUint(file.Mode, 8, 32)
	return uint32(n), err == nil && n <= 0o777
}

// IDs returns Owner as numbers; gid is -1 if Owner has none. ok is false if Owner is empty or invalid.
func (file File) IDs() (uid, gid int, ok bool) {
	id := func(s string) (int, bool) {
		n, err := strconv.ParseUint(s, 10, 32)
		return int(n), err == nil && n <= math.MaxInt32
	}
	user, group, both := strings.Cut(file.Owner, ":")
	if uid, ok = id(user); !ok || !both {
		return uid, -1, ok
	}
	gid, ok = id(group)
	return uid, gid, ok
}

// Secrets returns the names of the secrets whose values are inserted into Content.
func (file File) Secrets() (names []string) {
	all, _ := syntax.Placeholders(file.Content) // Validate reports the error
	for _, placeholder := range all {
		if name, ok := syntax.ParseSecretValue(placeholder); ok {
			names = append(names, name)
		}
	}
	return names
}

// Sources returns the Source fields of the app's files and volumes, sorted and without duplicates.
func (a App) Sources() (list []string) {
	a.eachSource(func(_, source string) { list = append(list, source) })
	slices.Sort(list)
	return slices.Compact(list)
}

func (a App) eachSource(visit func(field, source string)) {
	for _, key := range sortedKeys(a.Files) {
		if source := a.Files[key].Source; source != "" {
			visit("files."+syntax.FieldKey(key)+".source", source)
		}
	}
	for _, name := range sortedKeys(a.Volumes) {
		if source := a.Volumes[name].Source; source != "" {
			visit("volumes."+syntax.FieldKey(name)+".source", source)
		}
	}
}

// WithSources returns a copy of the app with the local source paths of its files and volumes replaced. The callback receives
// each path and returns its replacement. The callback's second argument is true if the path must be a directory, as for any
// volume without Volume.File. Errors are prefixed with the field path.
func (a App) WithSources(pack func(source string, directory bool) (string, error)) (_ App, err error) {
	a.Files, a.Volumes = maps.Clone(a.Files), maps.Clone(a.Volumes)
	for _, key := range sortedKeys(a.Files) {
		if f := a.Files[key]; syntax.LocalSource(f.Source) {
			if f.Source, err = pack(f.Source, false); err != nil {
				return a, fmt.Errorf("files.%s.source: %w", syntax.FieldKey(key), err)
			}
			a.Files[key] = f
		}
	}
	for _, name := range sortedKeys(a.Volumes) {
		if v := a.Volumes[name]; syntax.LocalSource(v.Source) {
			if v.Source, err = pack(v.Source, v.File == ""); err != nil {
				return a, fmt.Errorf("volumes.%s.source: %w", syntax.FieldKey(name), err)
			}
			a.Volumes[name] = v
		}
	}
	return a, nil
}

// normalizeFiles returns files in canonical form, so that equivalent declarations are equal.
func normalizeFiles(files map[string]File) map[string]File {
	files = maps.Clone(files)
	for key, f := range files {
		f.Mode = normalizeMode(f.Mode)
		clearDefault(&f.OnChange, OnChangeRestart)
		files[key] = f
	}
	return files
}

func normalizeMode(mode string) string {
	if n, ok := (File{Mode: mode}).Permissions(); ok {
		return fmt.Sprintf("%04o", n)
	}
	return mode
}

func (a App) checkFiles(f field) {
	for _, name := range sortedKeys(a.Volumes) {
		v, at := a.Volumes[name], f.at("volumes").key(name).at("source")
		if at.checkSource(v.Source); v.Source != "" && v.From != "" {
			at.fail("the files of this volume belong to %s; give the source to that volume", syntax.Quote(v.From))
		}
	}

	if len(a.Files) > maxFiles {
		f.at("files").fail("%d files; at most %d are allowed, and one source may be a whole directory", len(a.Files), maxFiles)
		return
	}
	relative := false
	for _, key := range sortedKeys(a.Files) {
		at := f.at("files").key(key)
		a.checkFilePath(at, key)
		a.Files[key].check(at, a)
		relative = relative || !path.IsAbs(key)
	}

	a.eachPlaceholder(syntax.PlaceholderFilesDir, f, func(at field, _ string) {
		if !relative {
			at.fail(`${%s}: the app has no file with a relative path; add one, as in file "app.conf" { … }`, syntax.PlaceholderFilesDir)
		}
	})
}

func (a App) checkFilePath(f field, key string) {
	before := len(f.collector.problems)
	f.checkText(key, syntax.MaxText)
	_, mounted := a.Mounts[key]
	switch {
	case len(f.collector.problems) > before:
		return
	case key == "/" || path.Clean(key) == "." || !pathStaysInsideDir(key):
		f.fail("%s cannot be the path of a file; write one like /etc/app.conf, or app.conf for a file in ${%s}", syntax.Quote(key), syntax.PlaceholderFilesDir)
	case path.Clean(key) != key:
		f.fail("%s is not a plain path; write %s", syntax.Quote(key), syntax.Quote(path.Clean(key)))
	case slices.ContainsFunc(systemPaths, func(dir string) bool { return pathtree.Within(key, dir) }):
		f.fail("%s belongs to the kernel; choose another path", syntax.Quote(key))
	case !path.IsAbs(key) && a.Files[key].Writable && a.Files[key].Secrets() != nil:
		f.fail("a file with the value of a secret is writable only at an absolute path; leave writable out")
	case mounted:
		f.fail("a mount has the path %s too; keep one", syntax.Quote(key))
	}

	for _, name := range sortedKeys(a.Volumes) {
		if key != "" && a.Volumes[name].Path == key {
			f.fail("volume %s has the path %s too; keep one, or give the volume a source", syntax.Quote(name), syntax.Quote(key))
		}
	}
	for _, other := range sortedKeys(a.Files) {
		if other != key && other != "" && pathtree.Within(key, other) && (a.Files[other].Source == "" || !path.IsAbs(key)) {
			f.fail("%s lies in the file %s; give them separate paths", syntax.Quote(key), syntax.Quote(other))
		}
	}
}

func (file File) check(f field, a App) {
	f.at("source").checkSource(file.Source)
	switch content := f.at("content"); {
	case file.Source != "" && file.Content != "":
		content.fail("source and content exclude each other; keep one")
	case len(file.Content) > maxContent:
		content.fail("%d bytes; at most %d are allowed; put the text into a file, and name that as source", len(file.Content), maxContent)
	default:
		content.checkTemplateUpTo(file.Content, maxContent, a.Ports)
	}

	file.checkModeAndOwner(f)
	if onChange := f.at("on_change"); file.OnChange != "" {
		onChange.checkOneOf(file.OnChange, OnChangeRestart, OnChangeSignal, OnChangeNone)
		if a.Once || a.Schedule != "" {
			onChange.fail("a job reads its files when a run starts; leave on_change out")
		}
	}
}

func (file File) checkModeAndOwner(f field) {
	if _, ok := file.Permissions(); !ok && file.Mode != "" {
		f.at("mode").fail(`%s is not an octal mode up to 0777, as in "0640"`, syntax.Quote(file.Mode))
	}
	if _, _, ok := file.IDs(); !ok && file.Owner != "" {
		f.at("owner").fail(`%s is not UID or UID:GID in numbers, as in "999:999"`, syntax.Quote(file.Owner))
	}
}

// checkSource validates the Source of a File or a Volume.
func (f field) checkSource(s string) {
	f.checkText(s, syntax.MaxText)
	switch {
	case strings.HasPrefix(s, "sha256:") && !syntax.DigestForm().MatchString(s):
		f.fail("%s is not sha256: and 64 hex digits", syntax.Quote(s))
	case strings.Contains(s, "://"):
		f.fail("%s is not fetched; download it, and name the local file", syntax.Quote(s))
	}
}
