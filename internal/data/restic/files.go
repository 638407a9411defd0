//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"strings"
	"time"
	"unicode/utf8"
)

// File is an entry of a snapshot.
type File struct {
	Path     string // path in the snapshot, without a leading slash
	Mode     fs.FileMode
	Size     int64
	Modified time.Time `json:"mtime"`
}

// Files calls the given function for the entry at a path of a snapshot and for its direct children. If recursive is set, it
// includes everything below the path. The empty path stands for the whole snapshot. Paths that are not UTF-8 come last.
// Like Dump, Files does not lock the repository.
func (r Repository) Files(ctx context.Context, id, path string, recursive bool, each func(File) error) error {
	const op = "list files in"
	if !snapshotID().MatchString(id) {
		return r.annotateAndRedact(op, &Error{Cause: fmt.Sprintf("%.70q is not the id of a snapshot", id), Remedy: "take an id from the list of snapshots"})
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var refused error
	pass := func(f File) {
		if refused != nil {
			return
		}
		if refused = each(f); refused != nil {
			stop()
		}
	}

	var inexact []File
	err := r.listEntries(ctx, id, path, recursive, true, func(f File) {
		below, ok := strings.CutPrefix(f.Path, asInJSON(path))
		if !ok || path != "" && below != "" && below[0] != '/' {
			return
		}
		if f.Path = path + below; strings.ContainsRune(below, utf8.RuneError) {
			inexact = append(inexact, f)
		} else {
			pass(f)
		}
	})
	if err == nil && len(inexact) > 0 {
		err = r.restoreExactPaths(ctx, id, path, recursive, inexact)
	}
	if err == nil {
		for _, f := range inexact {
			pass(f)
		}
	}

	if refused != nil {
		return refused
	}
	return r.annotateAndRedact(op, err)
}

// restoreExactPaths puts the bytes that are not UTF-8 back into the paths of files. restic's plain listing has them, in the
// same order as its JSON. A path with a line break, or with a space at its end, is not found there and stays as it is.
func (r Repository) restoreExactPaths(ctx context.Context, id, path string, recursive bool, files []File) *Error {
	exact := map[string][]string{}
	err := r.run(ctx, command{
		args: []string{"ls", "--quiet", "--no-lock", fmt.Sprint("--recursive=", recursive), id, "/" + path}, urgent: true,
		line: func(line []byte) {
			if name := strings.TrimPrefix(string(line), "/"); strings.ContainsRune(name, utf8.RuneError) {
				exact[asInJSON(name)] = append(exact[asInJSON(name)], name)
			}
		},
	})
	for i, f := range files {
		if key := asInJSON(f.Path); len(exact[key]) > 0 {
			files[i].Path, exact[key] = exact[key][0], exact[key][1:]
		}
	}
	return err
}

// listEntries runs restic ls. The paths that it passes on are as restic's JSON has them: see asInJSON.
func (r Repository) listEntries(ctx context.Context, id, path string, recursive, urgent bool, each func(File)) *Error {
	return r.run(ctx, command{
		args: []string{"ls", "--json", "--no-lock", fmt.Sprint("--recursive=", recursive), id, "/" + path}, urgent: urgent, maxLine: maxEntryLine,
		line: func(line []byte) {
			var f File
			if json.Unmarshal(line, &f) == nil && f.Path != "" { // the first line describes the snapshot
				f.Path = strings.TrimPrefix(f.Path, "/")
				each(f)
			}
		},
	})
}

// maxEntryLine is enough for a line of restic ls in which JSON escapes each byte of the longest path.
const maxEntryLine = 64 << 10

// asInJSON returns a path as restic's JSON has it, with U+FFFD for each byte that is not UTF-8.
func asInJSON(path string) string {
	if utf8.ValidString(path) {
		return path
	}
	return string([]rune(path))
}
