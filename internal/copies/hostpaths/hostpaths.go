// Package hostpaths enforces the allow-list for bind mounts of host directories. It checks paths in advance for the leader's
// scheduling, and again whenever a copy starts.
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

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// recheckEvery is how often the paths that the leader has asked about are checked again.
const recheckEvery = 5 * time.Second

// Config configures a Guard.
type Config struct {
	Host     string
	Allowed  state.HostPaths
	Settings *state.SettingsReport // where the host's settings come from; used to word the advice in a refusal
	// Closed lists the agent's directories, which no copy may see. If a directory has a non-zero mode and is missing, it is
	// created with that mode so that it can be hidden. Otherwise it would become visible to the copy if it were created
	// later.
	Closed map[string]fs.FileMode
	Socket string // path of the agent's socket; its directory is hidden in any mount that contains it
	// Changed is called after a change of Report. It must not block.
	Changed func()
}

// Guard decides whether a copy is allowed to mount a given path of this host. It is safe for concurrent use.
type Guard struct {
	cfg  Config
	wake chan struct{} // signalled when the paths to check have changed; capacity 1

	mu           sync.Mutex
	pathsToCheck []string
	found        []state.HostPath
}

// New returns a Guard. It reports nothing before Run.
func New(cfg Config) *Guard { return &Guard{cfg: cfg, wake: make(chan struct{}, 1)} }

// SetPathsToCheck sets the paths that the leader has asked about. Run checks them, and Report returns the results.
func (g *Guard) SetPathsToCheck(paths []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(paths, g.pathsToCheck) {
		g.pathsToCheck = paths
		wakeup.Send(g.wake)
	}
}

// Report returns the result of the last check. It never waits for a file system.
func (g *Guard) Report() []state.HostPath {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.found
}

// Run periodically inspects the paths that the leader wants to know about, until ctx ends. It sleeps while there are none.
func (g *Guard) Run(ctx context.Context) error {
	var recheck <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.wake:
		case <-recheck:
		}

		g.mu.Lock()
		asked := g.pathsToCheck
		g.mu.Unlock()
		var found []state.HostPath
		if recheck = nil; len(asked) > 0 {
			rules := g.resolveRules()
			for _, path := range asked {
				found = append(found, rules.inspectPathForScheduler(path))
			}
			recheck = time.After(recheckEvery)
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

// Bind checks that an app may mount a host path, and returns the mount for the driver. The caller must fill in the
// destination. The result ok is false if the mount is optional and its source does not exist. Symbolic links in the source
// are resolved now, so that changing one later cannot redirect the mount.
func (g *Guard) Bind(m intent.Mount) (b workload.Bind, ok bool, err error) {
	rules := g.resolveRules()
	p, real := rules.inspect(m.Host)
	paths := state.HostPathsObs{Allowed: g.cfg.Allowed, Found: []state.HostPath{p}, Settings: g.cfg.Settings}
	if why := paths.Refuses(g.cfg.Host, map[string]intent.Mount{"": m}); why.Text != "" {
		return b, false, errors.New(why.Sentence())
	}
	if p.Missing {
		return b, false, nil
	}

	b = workload.Bind{Source: "/", Below: real[1:], ReadOnly: m.ReadOnly, Host: true}
	b.Hide, err = rules.dirsToHide(real)
	return b, err == nil, err
}

// DirsToHideInMount returns the agent's directories that must be hidden in a mount of the given host path, in the form of
// workload.Bind.Hide. The path must contain no symbolic links.
func (g *Guard) DirsToHideInMount(resolvedPath string) ([]string, error) {
	return g.resolveRules().dirsToHide(resolvedPath)
}

// dirsToHide lists the agent's private directories that a mount of the given host path would expose, relative to that path.
// A missing directory cannot be masked, so it is created if Config.Closed gives it a mode.
func (r resolvedRules) dirsToHide(resolvedPath string) (below []string, err error) {
	for _, dir := range r.hiddenDirsBelow(resolvedPath) {
		if mode := r.hidden[dir]; mode != 0 && os.Mkdir(dir, mode) == nil {
			err = errors.Join(err, os.Chmod(dir, mode)) // the umask may have removed permission bits
		}
		below = append(below, strings.TrimPrefix(dir[len(resolvedPath):], "/"))
	}
	return below, err
}

// resolvedRules is the Guard's configuration with its symbolic links resolved.
type resolvedRules struct {
	declared, resolved state.HostPaths
	forbidden          []string               // paths that may not be mounted, nor anything below them
	hidden             map[string]fs.FileMode // directories to hide in any mount that contains them
}

// resolveRules resolves the symbolic links in the configuration. It drops an allowed path that leads through a link which a
// copy can change, because such a link could lead anywhere.
func (g *Guard) resolveRules() resolvedRules {
	r := resolvedRules{declared: g.cfg.Allowed.WithDefaults(), hidden: map[string]fs.FileMode{}}
	var all state.HostPaths
	var links [][]string
	for _, entry := range r.declared {
		path, readOnly := state.SplitHostPath(entry)
		real, through, _ := resolveLinks(path) // ignore the error: an allowed path need not exist yet
		all, links = append(all, state.JoinHostPath(real, readOnly)), append(links, through)
	}

	for i, entry := range all {
		if !slices.ContainsFunc(links[i], func(link string) bool { return all.Allows(filepath.Dir(link), false) }) {
			r.resolved = append(r.resolved, entry)
		}
	}

	for dir, mode := range g.cfg.Closed {
		if real, _, err := resolveLinks(dir); err == nil || mode != 0 {
			r.forbidden, r.hidden[real] = append(r.forbidden, real), mode
		}
	}
	if g.cfg.Socket != "" {
		socket, _, _ := resolveLinks(g.cfg.Socket)
		r.forbidden = append(r.forbidden, socket)
		if _, hidden := r.hidden[filepath.Dir(socket)]; !hidden {
			r.hidden[filepath.Dir(socket)] = 0
		}
	}
	return r
}

// inspectPathForScheduler inspects a path, and adds the facts that only placement needs: whether a device is missing, and whether a
// directory is empty.
func (r resolvedRules) inspectPathForScheduler(path string) state.HostPath {
	p, real := r.inspect(path)
	switch {
	case real == "" && state.IsDevice(path):
		target, _, err := resolveLinks(path)
		// This path is not on the allow-list, so reveal that it is missing only if it resolves to a device path. Otherwise a
		// symbolic link could be used to probe for arbitrary files.
		p.Missing = errors.Is(err, fs.ErrNotExist) && state.IsDevice(target)
	case p.Readable && !p.Missing && !p.Agents:
		p.Empty, p.Storage = isEmptyDir(real), storageOf(real)
	}
	return p
}

// isEmptyDir reports whether a path is a directory that is empty or has only lost+found.
func isEmptyDir(path string) bool {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	return errors.Is(err, io.EOF) || slices.Equal(names, []string{"lost+found"})
}

// inspect describes a path for the leader, and returns it with its symbolic links resolved.
func (r resolvedRules) inspect(path string) (p state.HostPath, resolvedPath string) {
	if p.Path = path; !r.declared.Allows(path, true) { // so that nobody learns about paths that are not allowed
		return p, ""
	}

	resolvedPath, _, err := resolveLinks(path)
	p.Missing, p.Readable, p.Writable = err != nil, r.resolved.Allows(resolvedPath, true), r.resolved.Allows(resolvedPath, false)
	if resolvedPath != path {
		p.Real = resolvedPath
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		p.Fault = err.Error()
	}

	_, p.Agents = r.hidden[resolvedPath]
	p.Agents = p.Agents || slices.ContainsFunc(r.forbidden, func(dir string) bool { return pathtree.Within(resolvedPath, dir) })
	p.AboveAgents = len(r.hiddenDirsBelow(resolvedPath)) > 0
	return p, resolvedPath
}

func (r resolvedRules) hiddenDirsBelow(dir string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.hidden)), func(hidden string) bool { return !pathtree.Within(hidden, dir) })
}

// maxLinks is the kernel's limit on the symbolic links in one path.
const maxLinks = 40

// resolveLinks returns an absolute path with its symbolic links resolved, and the paths of the links that it has followed.
// After an error the rest of the path is taken as it is.
func resolveLinks(path string) (resolved string, links []string, err error) {
	resolved = "/"
	for rest := strings.Split(path, "/"); len(rest) > 0; {
		next := filepath.Join(resolved, rest[0])
		rest = rest[1:]
		target, err := os.Readlink(next)
		if err == nil && len(links) == maxLinks {
			err = fmt.Errorf("resolve %s: %w", path, syscall.ELOOP)
		}
		switch {
		case errors.Is(err, syscall.EINVAL): // the path element is not a symbolic link
			resolved = next
		case err != nil:
			return filepath.Join(append([]string{next}, rest...)...), links, err
		default:
			if links, rest = append(links, next), append(strings.Split(target, "/"), rest...); filepath.IsAbs(target) {
				resolved = "/"
			}
		}
	}
	return resolved, links, nil
}
