package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/linediff"
	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// packSource packs the local source of a file or volume declaration, and returns its digest. Each source is packed only
// once.
func (ps *packageSet) packSource(ctx context.Context, file string, directory bool) (string, error) {
	info, err := os.Stat(file)
	if err != nil {
		return "", err
	}
	if directory && !info.IsDir() {
		return "", errors.New(file + " is not a directory; for a single file, give the volume a file, as in file = \"settings.json\"")
	}
	if digest, ok := ps.sources[file]; ok {
		return digest, nil
	}
	ps.client.showProgress("packing " + file)
	l, err := artifact.PackTar(ctx, file, func(ctx context.Context, w io.Writer) error { return appfiles.Pack(ctx, w, file) })
	if err != nil {
		return "", fmt.Errorf("pack %s: %w", file, err)
	}
	ps.local = append(ps.local, l)
	ps.sources[file], ps.pathByDigest[string(l.Digest)] = string(l.Digest), file
	return string(l.Digest), nil
}

// CompareSources returns a diff for each change that gives a declared file or volume a new source. The diff lists the
// differing files and lines. Sources that cannot be read from the mesh are left out.
func (c *Client) CompareSources(ctx context.Context, changes []intent.Change) []topology.PackageChange {
	return (&packageSet{client: c}).compareSources(ctx, changes)
}

func (ps *packageSet) compareSources(ctx context.Context, changes []intent.Change) (list []topology.PackageChange) {
	for _, ch := range changes {
		for _, f := range ch.Fields {
			before, _ := f.From.(string)
			after, _ := f.To.(string)
			section, _, _ := strings.Cut(f.Path, ".")
			if ch.Kind != intent.ChangeApp || section != "files" && section != "volumes" || !strings.HasSuffix(f.Path, ".source") || after == "" {
				continue
			}
			if p, err := ps.compareSource(ctx, before, after); err == nil {
				p.App, p.Field = ch.Name, f.Path
				list = append(list, p)
			}
		}
	}
	return list
}

// maxDiffedFileSize is the size of the largest file whose lines are compared.
const maxDiffedFileSize = 256 << 10

// compareSource diffs two versions of a file or directory that is shipped with an app. Each version is given by its package
// digest. The old digest is empty if the content is newly added.
func (ps *packageSet) compareSource(ctx context.Context, oldDigest, newDigest string) (topology.PackageChange, error) {
	oldEntries, oldErr := ps.listEntries(ctx, oldDigest)
	newEntries, newErr := ps.listEntries(ctx, newDigest)
	if err := errors.Join(oldErr, newErr); err != nil {
		return topology.PackageChange{}, err
	}
	out := compareFiles("", entryFingerprints(oldEntries, newEntries), entryFingerprints(newEntries, oldEntries))

	var names []string
	for i, f := range out.Files {
		old, now := oldEntries[f.Path], newEntries[f.Path]
		if out.Files[i].Note = entryChangeNote(old, now); now.Kind != appfiles.File || old.Sum == now.Sum || oldDigest == "" && f.Path != "." {
			continue
		}
		if why := cmp.Or(reasonToHideLines(old), reasonToHideLines(now)); why != "" {
			out.Files[i].Note = why
		} else {
			names = append(names, now.PathInPackage())
		}
	}

	oldTexts, oldErr := ps.readTextFiles(ctx, oldDigest, names...)
	newTexts, newErr := ps.readTextFiles(ctx, newDigest, names...)
	for i, f := range out.Files {
		name := newEntries[f.Path].PathInPackage()
		old, oldText := oldTexts[name]
		now, nowText := newTexts[name]
		switch {
		case newEntries[f.Path].Kind != appfiles.File || !slices.Contains(names, name):
		case !nowText || !oldText && oldEntries[f.Path].Kind == appfiles.File:
			out.Files[i].Note = "binary"
		case strings.Contains(old, "PRIVATE KEY") || strings.Contains(now, "PRIVATE KEY"):
			out.Files[i].Note = notePrivate
		default:
			out.Files[i].Lines = linediff.Lines(old, now)
		}
	}
	return out, errors.Join(oldErr, newErr)
}

// entryFingerprints returns a fingerprint for each path in one of two file trees that are being diffed. A non-empty
// directory that exists only in this tree is omitted, because the diff lists its files anyway.
func entryFingerprints(entries, other map[string]appfiles.Entry) map[string]string {
	out := map[string]string{}
	for name, e := range entries {
		out[name] = fmt.Sprint(e)
	}
	for name := range entries {
		if dir := path.Dir(name); name != "." && other[dir].Kind == "" {
			delete(out, dir)
		}
	}
	return out
}

func entryChangeNote(old, now appfiles.Entry) string {
	switch {
	case now.Kind == appfiles.Link:
		return "link to " + now.Target
	case old.Kind == now.Kind && old.Mode != now.Mode:
		return fmt.Sprintf("mode %04o -> %04o", uint32(old.Mode), uint32(now.Mode))
	case now.Kind == appfiles.Dir:
		return "directory"
	}
	return ""
}

const notePrivate = "private"

// reasonToHideLines returns why the lines of a file are not shown, or "".
func reasonToHideLines(e appfiles.Entry) string {
	switch {
	case e.Kind != appfiles.File:
	case e.Private:
		return notePrivate
	case e.Size > maxDiffedFileSize:
		return bytesize.Binary(e.Size)
	}
	return ""
}

// listEntries returns the files, directories and links in the package with the given digest, by path. It returns nil if the
// digest is empty.
func (ps *packageSet) listEntries(ctx context.Context, digest string) (map[string]appfiles.Entry, error) {
	texts, err := ps.readTextFiles(ctx, digest, appfiles.ListName)
	if err != nil || digest == "" {
		return nil, err
	}
	list, err := appfiles.ParseList([]byte(texts[appfiles.ListName]))
	return list.ByPath(), err
}

// readTextFiles reads text files of a package, on this machine or in the mesh.
func (ps *packageSet) readTextFiles(ctx context.Context, digest string, names ...string) (map[string]string, error) {
	if digest == "" || len(names) == 0 {
		return nil, nil
	}
	if _, err := artifact.ParseDigest(digest); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(ps.local, func(l *artifact.LocalPackage) bool { return string(l.Digest) == digest }); i >= 0 {
		return ps.local[i].ReadTextFiles(ctx, names)
	}
	return get[map[string]string](ctx, ps.client, "/v1/artifacts/"+digest+"/files", url.Values{"text": names})
}
