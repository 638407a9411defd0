// Package appfiles packs the local files that an app declares as the source of its files and volumes, and writes them
// out on a host.
//
// A source is a local file or directory. Its artifact package holds the files' content in the directory DataName, and a List
// of them in the file ListName. The list carries the facts that the package store does not keep: modes, symlinks to any
// target, and whether the source is a single file.
package appfiles

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// The top-level names in a package made by Pack: the list of files, and the directory with their content.
const (
	ListName = "files.json"
	DataName = "data"
)

// Kind is the type of an Entry. The zero Kind is a path that does not exist.
type Kind string

// The kinds of entries.
const (
	File Kind = "file"
	Dir  Kind = "dir"
	Link Kind = "link"

	otherKind Kind = "other" // a socket, a pipe or a device; found on disk, but never in a List
)

// Entry is one file, directory or symbolic link among the local files that an app declares as a source.
type Entry struct {
	Path   string      `json:"path"` // relative to the declared source path; "." is that file or directory itself
	Kind   Kind        `json:"kind,omitempty"`
	Mode   fs.FileMode `json:"mode,omitempty"` // permissions only
	Size   int64       `json:"size,omitempty"`
	Sum    string      `json:"sum,omitempty"`    // SHA-256 of a file, in hex
	Target string      `json:"target,omitempty"` // the path that a symbolic link points to
	// Private marks a file whose content a plan must not show: an env file, or one that is not world-readable.
	Private bool `json:"private,omitempty"`
}

// PathInPackage returns the path inside the package at which this file's content is stored.
func (e Entry) PathInPackage() string { return path.Join(DataName, e.Path) }

// List holds the entries of a packed file or directory. The first entry is that file or directory itself, and each directory
// comes before its content.
type List []Entry

// ErrNoSource is returned for a package without a valid file list. Only packages created by the function Pack have one.
var ErrNoSource = errors.New("the package was not made of the source of a file or a volume; name the local path as source, and apply again")

// maxList is the size limit of a list, in bytes.
const maxList = 64 << 20

// ParseList parses and validates a package's list of files (ListName). No path in the result escapes the top directory, and
// each one's parent is a directory in the list.
func ParseList(data []byte) (List, error) {
	var list List
	if json.Unmarshal(data, &list) != nil || len(list) == 0 || list[0].Path != "." || list[0].Kind == Link {
		return nil, ErrNoSource
	}
	kinds := map[string]Kind{}
	for i, e := range list {
		known := e.Kind == File || e.Kind == Dir || e.Kind == Link
		if !known || !validPath(e.Path) || e.Mode != e.Mode.Perm() || kinds[e.Path] != "" || i > 0 && kinds[path.Dir(e.Path)] != Dir {
			return nil, fmt.Errorf("entry %d of its list is invalid: %w", i, ErrNoSource)
		}
		kinds[e.Path] = e.Kind
	}
	return list, nil
}

// stagingDir is the directory in which new files are written before they are renamed into place. An app's own files may not
// use that name at the top level.
const stagingDir = ".ganglion-new"

func validPath(p string) bool {
	top, _, _ := strings.Cut(p, "/")
	return fs.ValidPath(p) && top != stagingDir && !strings.ContainsRune(p, 0)
}

// ByPath returns the entries by their paths.
func (l List) ByPath() map[string]Entry {
	out := make(map[string]Entry, len(l))
	for _, e := range l {
		out[e.Path] = e
	}
	return out
}
