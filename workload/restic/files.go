//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"strings"
	"time"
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
	err := r.run(ctx, command{
		args: []string{"ls", "--json", "--no-lock", fmt.Sprint("--recursive=", recursive), id, "/" + path}, urgent: true,
		line: func(line []byte) {
			var f File
			if json.Unmarshal(line, &f) != nil || f.Path == "" || refused != nil { // the first line describes the snapshot
				return
			}
			if f.Path = strings.TrimPrefix(f.Path, "/"); path != "" && !strings.HasPrefix(f.Path+"/", path+"/") {
				return
			}
			if refused = each(f); refused != nil {
				stop()
			}
		},
	})

	if refused != nil {
		return refused
	}
	return r.annotateAndRedact(op, err)
}
