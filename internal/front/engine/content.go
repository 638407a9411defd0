package engine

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

	"github.com/ganglion-mesh/ganglion/internal/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/filecopy"
)

// Content is the first content of a volume. Each part comes after those that it lies in.
type Content []Part

// Part is a volume of an engine, or a local directory.
type Part struct {
	Engine          *Engine
	Volume, Subpath string
	Dir             string
	At              string // where it lies in the content; empty: at the top
}

func (p Part) String() string {
	if p.Dir != "" {
		return textfile.AsTyped(p.Dir)
	}
	name := p.Volume
	if (mount{Type: "volume", Name: name}).anonymous() {
		name = name[:12]
	}
	return fmt.Sprintf("%s's volume %s", p.Engine.Name, textfile.AsTyped(path.Join(name, p.Subpath)))
}

func (c Content) String() string {
	var names []string
	for _, p := range c {
		names = append(names, p.String())
	}
	return strings.Join(names, " and ")
}

// Check fails if a part cannot be read.
func (c Content) Check(ctx context.Context) error {
	for _, p := range c {
		if _, err := p.open(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Pack writes the content as filecopy.Pack writes that of a directory. The stream gets its end only
// if all parts were read in full, and valid then returns nil.
func (c Content) Pack(ctx context.Context, w io.Writer, valid func() error) (skipped int, err error) {
	all := filecopy.NewJoiner(w)
	for i, p := range c {
		from, err := p.open(ctx)
		if err != nil {
			return 0, err
		}
		for _, inner := range c[i+1:] {
			if rest, ok := strings.CutPrefix(inner.At, p.At); ok && (p.At == "" || strings.HasPrefix(rest, "/")) {
				from.hidden = append(from.hidden, strings.TrimPrefix(rest, "/"))
			}
		}
		n, err := from.addTo(ctx, all, p.At)
		if skipped += n; err != nil {
			return skipped, err
		}
	}
	if err := valid(); err != nil {
		return skipped, err
	}
	return skipped + all.Skipped, all.Close()
}

// reader is a way to get the tar stream of a part.
type reader struct {
	write  func(context.Context, io.Writer) (skipped int, err error)
	hidden []string // the paths at which the stream has the files of other mounts
}

func (r reader) addTo(ctx context.Context, all *filecopy.Joiner, at string) (skipped int, err error) {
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
	if err = all.Add(stream, at, r.hidden); err == nil {
		_, err = io.Copy(io.Discard, stream) // a command may fail after the end of its archive
	}
	cancel()
	stream.Close()
	<-ended
	return skipped, err
}

// open chooses how to read a part. It prefers the volume's directory, which needs no container.
func (p Part) open(ctx context.Context) (reader, error) {
	if p.Dir != "" {
		return readDir(p.Dir, ".")
	}
	e := p.Engine
	var list []struct {
		Driver, Mountpoint string
		Options            map[string]string
	}
	if err := e.decode(ctx, &list, "volume", "inspect", "--", p.Volume); err != nil || len(list) == 0 {
		return reader{}, cmp.Or(err, fmt.Errorf("%s is gone", p))
	}
	v := list[0]
	plain := v.Driver == "local" && v.Options["device"] == "" // any other is mounted only for a container
	why := errors.New("it is no directory of this machine")
	switch {
	case e.remapped:
		return reader{}, fmt.Errorf("%s has the owners of userns-remap, which the app would not have; bring its files with ganglion cp", p)
	case plain && e.local && !e.rootless:
		r, err := readDir(v.Mountpoint, cmp.Or(p.Subpath, "."))
		if why = err; err == nil {
			return r, nil
		}
	case plain && e.local && e.podman:
		return e.command("unshare", "tar", "--create", "--numeric-owner", "--file=-", "--directory="+path.Join(v.Mountpoint, p.Subpath), "."), nil
	}
	if e.podman { // its cp drops the owners
		return reader{}, fmt.Errorf("read %s: %w; run the command where podman runs", p, why)
	}
	if r, ok := p.throughContainer(); ok {
		return r, nil
	}
	return reader{}, fmt.Errorf("read %s: %s, and no container mounts it; run docker compose create first", p, textfile.Escaped(why.Error()))
}

func readDir(top, name string) (reader, error) {
	_, err := os.ReadDir(path.Join(top, name))
	return reader{write: func(_ context.Context, w io.Writer) (int, error) {
		root, err := os.OpenRoot(top)
		if err != nil {
			return 0, err
		}
		defer root.Close()
		return filecopy.Pack(w, root, name, ".")
	}}, err
}

func (e *Engine) command(args ...string) reader {
	return reader{write: func(ctx context.Context, w io.Writer) (int, error) { return 0, e.run(ctx, w, args...) }}
}

// throughContainer reads a volume from the container that has the fewest other mounts in it.
func (p Part) throughContainer() (best reader, found bool) {
	for _, c := range p.Engine.containers {
		for _, m := range c.Mounts {
			mounted := "/"
			for _, declared := range c.HostConfig.Mounts {
				if path.Clean(declared.Target) == path.Clean(m.Destination) {
					mounted = path.Join("/", declared.VolumeOptions.Subpath)
				}
			}
			wanted := path.Join("/", p.Subpath)
			if m.Name != p.Volume || !pathtree.Within(wanted, mounted) {
				continue
			}
			dir := path.Join(m.Destination, wanted[len(mounted):])
			r := p.Engine.command("cp", c.ID+":"+dir+"/.", "-")
			for _, other := range c.Mounts {
				if rest, inside := strings.CutPrefix(path.Clean(other.Destination), dir+"/"); inside && !slices.Contains(r.hidden, rest) {
					r.hidden = append(r.hidden, rest)
				}
			}
			if !found || len(r.hidden) < len(best.hidden) {
				best, found = r, true
			}
		}
	}
	return best, found
}
