// Package hostpaths decides which paths of this host copies may mount. It checks the paths that the
// leader asks about, and each mount again when its copy starts.
package hostpaths

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pathtree"
	"github.com/ganglion-mesh/ganglion/workload"
)

// lookEvery is how often the paths that the leader has asked about are checked again.
const lookEvery = 5 * time.Second

// Config of a Guard.
type Config struct {
	Host     string
	Allowed  topology.HostPaths
	Settings *topology.SettingsReport // for the advice in a refusal
	// Closed has the directories of the agent, which no copy may see. A directory with a mode is made
	// before it is hidden, because it could appear later.
	Closed map[string]fs.FileMode
	Socket string // of the agent; a mount of a directory above it hides the socket's directory
	// Changed is called after a change of Report. It must not block.
	Changed func()
}

// Guard checks paths. Its methods may be called from any goroutine.
type Guard struct {
	cfg  Config
	wake chan struct{} // cap 1

	mu    sync.Mutex
	asked []string
	found []topology.HostPath
}

// New returns a Guard. It reports nothing before Run.
func New(cfg Config) *Guard { return &Guard{cfg: cfg, wake: make(chan struct{}, 1)} }

// Ask replaces the paths that Report describes.
func (g *Guard) Ask(paths []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(paths, g.asked) {
		g.asked = paths
		notify.Send(g.wake)
	}
}

// Report returns the result of the last check. It never waits for a file system.
func (g *Guard) Report() []topology.HostPath {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.found
}

// Run checks the paths until ctx ends. It has no timer while there are none.
func (g *Guard) Run(ctx context.Context) error {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.wake:
		case <-again:
		}
		g.mu.Lock()
		asked := g.asked
		g.mu.Unlock()
		var found []topology.HostPath
		if again = nil; len(asked) > 0 {
			rules := g.resolveRules()
			for _, path := range asked {
				found = append(found, rules.describe(path))
			}
			again = time.After(lookEvery)
		}
		g.mu.Lock()
		changed := !slices.Equal(found, g.found)
		g.found = found
		g.mu.Unlock()
		if changed {
			g.cfg.Changed()
		}
	}
}

// Bind returns the bind of a mount, without its Path. ok is false for an optional mount of a path
// that does not exist. The bind names the path without links, so a link that appears later leads nowhere.
func (g *Guard) Bind(m intent.Mount) (b workload.Bind, ok bool, err error) {
	rules := g.resolveRules()
	p, real := rules.look(m.Host)
	paths := topology.HostPathsObs{Allowed: g.cfg.Allowed, Found: []topology.HostPath{p}, Settings: g.cfg.Settings}
	if why := paths.Refuses(g.cfg.Host, map[string]intent.Mount{"": m}); why.Text != "" {
		return b, false, errors.New(why.Sentence())
	}
	if p.Missing {
		return b, false, nil
	}
	b = workload.Bind{Source: "/", Below: real[1:], ReadOnly: m.ReadOnly, Host: true}
	for _, dir := range rules.hiddenIn(real) {
		if mode := rules.hidden[dir]; mode != 0 && os.Mkdir(dir, mode) == nil {
			err = errors.Join(err, os.Chmod(dir, mode)) // the umask may have cut it
		}
		b.Hide = append(b.Hide, strings.TrimPrefix(dir[len(real):], "/"))
	}
	return b, err == nil, err
}

// rules is the configuration with its links resolved.
type rules struct {
	declared, real topology.HostPaths
	closed         []string               // no mount may be, or lie in, one of these
	hidden         map[string]fs.FileMode // directories that a mount above them hides
}

// resolveRules resolves the links of the configuration. It drops an entry with a link that a copy
// can change, because such a link could lead anywhere.
func (g *Guard) resolveRules() rules {
	r := rules{declared: g.cfg.Allowed.WithDefaults(), hidden: map[string]fs.FileMode{}}
	var all topology.HostPaths
	var links [][]string
	for _, entry := range r.declared {
		path, readOnly := topology.SplitHostPath(entry)
		real, through, _ := resolve(path) // a path that is missing allows what appears there
		all, links = append(all, topology.JoinHostPath(real, readOnly)), append(links, through)
	}
	for i, entry := range all {
		if !slices.ContainsFunc(links[i], func(link string) bool { return all.Allows(filepath.Dir(link), false) }) {
			r.real = append(r.real, entry)
		}
	}
	for dir, mode := range g.cfg.Closed {
		if real, _, err := resolve(dir); err == nil || mode != 0 {
			r.closed, r.hidden[real] = append(r.closed, real), mode
		}
	}
	if g.cfg.Socket != "" {
		socket, _, _ := resolve(g.cfg.Socket)
		r.closed = append(r.closed, socket)
		if _, hidden := r.hidden[filepath.Dir(socket)]; !hidden {
			r.hidden[filepath.Dir(socket)] = 0
		}
	}
	return r
}

// describe is look with the facts that only placement needs.
func (r rules) describe(path string) topology.HostPath {
	p, real := r.look(path)
	switch {
	case real == "" && topology.IsDevice(path):
		target, _, err := resolve(path)
		p.Missing = errors.Is(err, fs.ErrNotExist) && topology.IsDevice(target) // a link must not reveal other paths
	case p.Readable && !p.Missing && !p.Agents:
		p.Empty = isEmpty(real)
	}
	return p
}

// isEmpty reports whether a path is a directory that is empty or has only lost+found.
func isEmpty(path string) bool {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	return errors.Is(err, io.EOF) || slices.Equal(names, []string{"lost+found"})
}

// look describes a path, and returns it without links.
func (r rules) look(path string) (p topology.HostPath, real string) {
	if p.Path = path; !r.declared.Allows(path, true) { // so that nobody learns about other paths
		return p, ""
	}
	real, _, err := resolve(path)
	p.Missing, p.Readable, p.Writable = err != nil, r.real.Allows(real, true), r.real.Allows(real, false)
	if real != path {
		p.Real = real
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		p.Fault = err.Error()
	}
	_, p.Agents = r.hidden[real]
	p.Agents = p.Agents || slices.ContainsFunc(r.closed, func(dir string) bool { return pathtree.Within(real, dir) })
	p.AboveAgents = len(r.hiddenIn(real)) > 0
	return p, real
}

func (r rules) hiddenIn(dir string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.hidden)), func(hidden string) bool { return !pathtree.Within(hidden, dir) })
}

// maxLinks is the kernel's limit for one path.
const maxLinks = 40

// resolve returns an absolute path without links, and the places of the links that it has followed.
// After an error the rest of the path is taken as it is.
func resolve(path string) (real string, links []string, err error) {
	real = "/"
	for rest := strings.Split(path, "/"); len(rest) > 0; {
		next := filepath.Join(real, rest[0])
		rest = rest[1:]
		target, err := os.Readlink(next)
		if err == nil && len(links) == maxLinks {
			err = fmt.Errorf("resolve %s: %w", path, syscall.ELOOP)
		}
		switch {
		case errors.Is(err, syscall.EINVAL): // it is no link
			real = next
		case err != nil:
			return filepath.Join(append([]string{next}, rest...)...), links, err
		default:
			if links, rest = append(links, next), append(strings.Split(target, "/"), rest...); filepath.IsAbs(target) {
				real = "/"
			}
		}
	}
	return real, links, nil
}
