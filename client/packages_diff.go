package client

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// maxFileChanges is the most differing files of one package that a plan lists.
const maxFileChanges = 20

// diffPackages adds file-level detail to a plan. It lists the changed files in each app's package, and in the content
// supplied for its files and volumes. Packages whose contents cannot be read are skipped.
func (ps *packageSet) diffPackages(ctx context.Context, changes []intent.Change) (list []topology.PackageChange) {
	for _, ch := range changes {
		i := slices.IndexFunc(ch.Fields, func(f intent.FieldChange) bool { return f.Path == "run.artifact" })
		if ch.Kind != intent.ChangeApp || i < 0 {
			continue
		}
		oldFiles, ok := ps.listFiles(ctx, ch.Fields[i].From)
		if !ok {
			continue
		}
		if newFiles, ok := ps.listFiles(ctx, ch.Fields[i].To); ok {
			list = append(list, compareFiles(ch.Name, oldFiles, newFiles))
		}
	}
	return append(list, ps.compareSources(ctx, changes)...)
}

// listFiles returns the files of the package that a value of run.artifact names, from this machine or from the mesh.
func (ps *packageSet) listFiles(ctx context.Context, value any) (_ map[string]string, ok bool) {
	digest, _ := value.(string)
	if !strings.HasPrefix(digest, "sha256:") {
		return nil, false
	}
	for _, l := range ps.local {
		if string(l.Digest) == digest {
			files, err := l.FileHashesByPath(ctx)
			return files, err == nil
		}
	}
	files, err := get[map[string]string](ctx, ps.client, "/v1/artifacts/"+digest+"/files", nil)
	return files, err == nil
}

func compareFiles(app string, oldFiles, newFiles map[string]string) topology.PackageChange {
	out := topology.PackageChange{App: app, Files: []topology.FileChange{}}
	both := map[string]string{}
	maps.Copy(both, oldFiles)
	maps.Copy(both, newFiles)
	for _, path := range slices.Sorted(maps.Keys(both)) {
		op := intent.OpChange
		switch {
		case oldFiles[path] == newFiles[path]:
			continue
		case len(out.Files) == maxFileChanges:
			out.More++
			continue
		case oldFiles[path] == "":
			op = intent.OpAdd
		case newFiles[path] == "":
			op = intent.OpRemove
		}
		out.Files = append(out.Files, topology.FileChange{Op: op, Path: path})
	}
	return out
}
