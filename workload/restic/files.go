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
// includes everything below the path. The empty path stands for the whole snapshot. Like Dump, Files does not lock the
// repository.
func (r Repository) Files(ctx context.Context, id, path string, recursive bool, each func(File) error) error {
	const op = "list files in"
	if !snapshotID().MatchString(id) {
		return r.annotateAndRedact(op, &Error{Cause: fmt.Sprintf("%.70q is not the id of a snapshot", id), Remedy: "take an id from the list of snapshots"})
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var refused error
	err := r.listEntries(ctx, id, path, recursive, true, func(f File) {
		if refused != nil || path != "" && !strings.HasPrefix(f.Path+"/", path+"/") {
			return
		}
		if refused = each(f); refused != nil {
			stop()
		}
	})

	if refused != nil {
		return refused
	}
	return r.annotateAndRedact(op, err)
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
