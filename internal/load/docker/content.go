package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/filecopy"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// VolumeSources lists the sources that together make up the initial content of a volume. A source that is nested in another comes
// after it.
type VolumeSources []VolumeSource

// VolumeSource is one source of a volume's content: a Docker or podman volume, or a directory. Engine is nil for a directory
// that no engine has used.
type VolumeSource struct {
	Engine          *Engine
	Volume, Subpath string
	Dir             string
	At              string // the subdirectory of the new volume that gets these files; empty means its root

	remote bool // Dir is on the engine's machine, which is not this one
}

// IsLocalDir reports whether the source is a directory of this machine.
func (src VolumeSource) IsLocalDir() bool { return src.Dir != "" && !src.remote }

func (src VolumeSource) String() string {
	if src.remote {
		return fmt.Sprintf("%s on %s's machine", textfile.QuoteArgForMessage(src.Dir), src.Engine.Name)
	}
	if src.Dir != "" {
		return textfile.QuoteArgForMessage(src.Dir)
	}
	name := src.Volume
	if (mount{Type: "volume", Name: name}).isAnonymous() {
		name = name[:12]
	}
	return fmt.Sprintf("%s's volume %s", src.Engine.Name, textfile.QuoteArgForMessage(path.Join(name, src.Subpath)))
}

func (sources VolumeSources) String() string {
	var names []string
	for _, src := range sources {
		names = append(names, src.String())
	}
	return strings.Join(names, " and ")
}

// Check returns an error if any of the source volumes or directories cannot be read.
func (sources VolumeSources) Check(ctx context.Context) error {
	for _, src := range sources {
		if _, err := src.openReader(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Pack writes the files of all sources as one stream, in the format of filecopy.Pack. The callback runs after everything has
// been read. If it returns an error, the stream is left incomplete.
func (sources VolumeSources) Pack(ctx context.Context, w io.Writer, finalCheck func() error) (skipped int, err error) {
	joiner := filecopy.NewTarJoiner(w)
	for i, src := range sources {
		from, err := src.openReader(ctx)
		if err != nil {
			return 0, err
		}
		for _, inner := range sources[i+1:] {
			if rest, ok := strings.CutPrefix(inner.At, src.At); ok && (src.At == "" || strings.HasPrefix(rest, "/")) {
				from.skipPaths = append(from.skipPaths, strings.TrimPrefix(rest, "/"))
			}
		}
		n, err := from.addTo(ctx, joiner, src.At)
		if skipped += n; err != nil {
			return skipped, err
		}
	}
	if err := finalCheck(); err != nil {
		return skipped, err
	}
	return skipped + joiner.Skipped, joiner.Close()
}

// sourceReader produces a tar stream of one Docker volume, podman volume or local directory.
type sourceReader struct {
	write     func(context.Context, io.Writer) (skipped int, err error)
	skipPaths []string // subpaths to omit, because other volumes are mounted over them
}

func (r sourceReader) addTo(ctx context.Context, joiner *filecopy.TarJoiner, subdir string) (skipped int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, w := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var err error
		skipped, err = r.write(ctx, w)
		w.CloseWithError(err)
	}()

	if err = joiner.Add(stream, subdir, r.skipPaths); err == nil {
		_, err = io.Copy(io.Discard, stream) // drain the stream, to catch a command that fails after writing its archive
	}
	cancel()
	stream.Close()
	<-ended
	return skipped, err
}

// hostDirectory returns the path at which the source's files are stored. alwaysMounted is false for a volume, such as an NFS
// one, whose files are there only while a container uses it.
func (src VolumeSource) hostDirectory(ctx context.Context) (dir string, alwaysMounted bool, _ error) {
	if src.Dir != "" {
		return realPath(src.Dir), true, nil
	}
	var list []struct {
		Driver, Mountpoint string
		Options            map[string]string
	}
	if err := src.Engine.queryJSON(ctx, &list, "volume", "inspect", "--", src.Volume); err != nil || len(list) == 0 {
		return "", false, cmp.Or(err, fmt.Errorf("%s is gone", src))
	}
	return list[0].Mountpoint, list[0].Driver == "local" && list[0].Options["device"] == "", nil
}

// openReader chooses how to read a source volume or directory. File ownership must come out as it appears inside a
// container, which differs from the host's view under a rootless engine. Reading the directory directly is preferred,
// because that needs no container.
func (src VolumeSource) openReader(ctx context.Context) (sourceReader, error) {
	e := src.Engine
	if src.IsLocalDir() && (e == nil || !e.local || !e.rootless && !e.remapped) {
		return dirReader(src.Dir, ".")
	}
	dir, alwaysMounted, err := src.hostDirectory(ctx)
	if err != nil {
		return sourceReader{}, err
	}

	why := errors.New("it is no directory of this machine")
	if e.local && e.rootless {
		why = errors.New("it has other owners outside of a rootless engine")
	}
	switch {
	case e.remapped:
		return sourceReader{}, fmt.Errorf("%s has the owners of userns-remap, which the app would not have; bring its files with ganglion cp", src)
	case alwaysMounted && e.local && !e.rootless:
		r, err := dirReader(dir, cmp.Or(src.Subpath, "."))
		if why = err; err == nil {
			return r, nil
		}
	case alwaysMounted && e.local && e.podman:
		return e.commandReader("unshare", "tar", "--create", "--numeric-owner", "--file=-", "--directory="+path.Join(dir, src.Subpath), "."), nil
	}

	if e.podman { // podman cp drops the owners
		return sourceReader{}, fmt.Errorf("read %s: %w; run the command where podman runs", src, why)
	}
	if r, ok := src.newDockerCpReader(); ok {
		return r, nil
	}
	return sourceReader{}, fmt.Errorf("read %s: %s, and no container mounts it; run docker compose create first", src, textfile.Escaped(why.Error()))
}

func dirReader(top, name string) (sourceReader, error) {
	_, err := os.ReadDir(path.Join(top, name))
	return sourceReader{write: func(_ context.Context, w io.Writer) (int, error) {
		root, err := os.OpenRoot(top)
		if err != nil {
			return 0, err
		}
		defer root.Close()
		return filecopy.Pack(w, root, name, ".")
	}}, err
}

func (e *Engine) commandReader(args ...string) sourceReader {
	return sourceReader{write: func(ctx context.Context, w io.Writer) (int, error) { return 0, e.run(ctx, w, args...) }}
}

// newDockerCpReader returns a reader that fetches the files with "docker cp", from a container that mounts them. Nested
// mounts hide files, so it picks the container with the fewest of those.
func (src VolumeSource) newDockerCpReader() (best sourceReader, found bool) {
	for _, c := range src.Engine.containers {
		for _, m := range c.Mounts {
			mounted := "/"
			for _, declared := range c.HostConfig.Mounts {
				if path.Clean(declared.Target) == path.Clean(m.Destination) {
					mounted = path.Join("/", declared.VolumeOptions.Subpath)
				}
			}

			wanted, same := path.Join("/", src.Subpath), m.Name == src.Volume
			if src.remote { // the links in a path of another machine are unknown, so only the same path counts
				wanted, mounted, same = "/", "/", m.Type == "bind" && m.Source == src.Dir
			} else if src.Dir != "" {
				wanted, mounted, same = realPath(src.Dir), realPath(m.Source), m.Type == "bind"
			}
			if !same || !pathtree.Within(wanted, mounted) {
				continue
			}

			dir := path.Join(m.Destination, wanted[len(mounted):])
			r := src.Engine.commandReader("cp", c.ID+":"+dir+"/.", "-")
			for _, other := range c.Mounts {
				if rest, inside := strings.CutPrefix(path.Clean(other.Destination), dir+"/"); inside && !slices.Contains(r.skipPaths, rest) {
					r.skipPaths = append(r.skipPaths, rest)
				}
			}
			if !found || len(r.skipPaths) < len(best.skipPaths) {
				best, found = r, true
			}
		}
	}
	return best, found
}
