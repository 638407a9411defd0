package engine

import (
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose"
	"github.com/ganglion-mesh/ganglion/internal/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/image/source"
)

// Project is a Compose project as an engine knows it.
type Project struct {
	Name    string
	Volumes []compose.NamedVolume
}

// Named returns the named volume that an app mounts at a path.
func (p Project) Named(app, at string) (v compose.NamedVolume, ok bool) {
	if i := slices.IndexFunc(p.Volumes, func(v compose.NamedVolume) bool { return v.App == app && v.Path == at }); i >= 0 {
		return p.Volumes[i], true
	}
	return v, false
}

// Has reports whether the engine has a container or a volume of the project.
func (e *Engine) Has(p Project) bool {
	return slices.ContainsFunc(e.containers, func(c container) bool { return c.label("project") == p.Name }) ||
		slices.ContainsFunc(p.Volumes, func(v compose.NamedVolume) bool { return slices.Contains(e.volumes, v.Name) })
}

func (c container) label(key string) string { return c.Config.Labels["com.docker.compose."+key] }

func (c container) number() int {
	n, _ := strconv.Atoi(c.label("container-number")) // other containers have none
	return n
}

// containersOf returns the containers of a service, without those of compose run.
func (e *Engine) containersOf(p Project, service string) []container {
	return slices.DeleteFunc(slices.Clone(e.containers), func(c container) bool {
		return c.label("project") != p.Name || c.label("service") != service || strings.EqualFold(c.label("oneoff"), "true")
	})
}

// sameName reports whether an engine's name of an image is that of a Compose file. podman puts a
// registry, or localhost, before a short name.
func sameName(ran, written string) bool {
	want, err := source.Name(written)
	_, short, _ := strings.Cut(ran, "/")
	return err == nil && slices.ContainsFunc([]string{ran, short}, func(name string) bool {
		got, _ := source.Name(name)
		return got == want
	})
}

// anonymous reports whether a mount is of a volume that the engine has named.
func (m mount) anonymous() bool {
	return m.Type == "volume" && len(m.Name) == 64 && strings.Trim(m.Name, "0123456789abcdef") == ""
}

// Contents returns what the engine has for the volumes of an app, by their names: one Content for
// each container of its service, or one for all. dirs has the local directories that volumes begin
// with. homeless lists the anonymous volumes for which the app has no place.
func (e *Engine) Contents(p Project, app intent.App, dirs map[string]string) (found map[string][]Content, homeless []Part) {
	found = map[string][]Content{}
	containers := e.containersOf(p, app.Service)
	for i := range max(len(containers), 1) {
		parts := map[string]Content{}
		for name, v := range app.Volumes {
			if named, ok := p.Named(app.Name, v.Path); ok && v.From == "" && slices.Contains(e.volumes, named.Name) {
				parts[name] = Content{{Engine: e, Volume: named.Name, Subpath: named.Subpath}}
			} else if dirs[name] != "" {
				parts[name] = Content{{Dir: dirs[name]}}
			}
		}
		if i < len(containers) {
			homeless = append(homeless, e.addAnonymous(parts, app, containers[i])...)
		}
		for name, content := range parts {
			found[name] = append(found[name], content)
		}
	}
	return found, homeless
}

// addAnonymous adds the anonymous volumes of a container to those of its app. The VOLUME of an image
// has the data even if the file mounts a directory above it; the app has only that outer volume.
func (e *Engine) addAnonymous(parts map[string]Content, app intent.App, c container) (homeless []Part) {
	for _, m := range slices.SortedFunc(slices.Values(c.Mounts), func(a, b mount) int { return strings.Compare(a.Destination, b.Destination) }) {
		if !m.anonymous() {
			continue
		}
		at, name := path.Clean(m.Destination), ""
		for _, n := range slices.Sorted(maps.Keys(app.Volumes)) {
			if p := app.Volumes[n].Path; p != "" && pathtree.Within(at, p) && len(p) > len(app.Volumes[name].Path) {
				name = n
			}
		}
		v := app.Volumes[name]
		switch part := (Part{Engine: e, Volume: m.Name, At: strings.TrimPrefix(at[len(v.Path):], "/")}); {
		case at == v.Path && (v.From != "" || len(parts[name]) > 0): // another app brings it, or the file now mounts something else
		case name == "" || v.From != "" || v.Source != "" && len(parts[name]) == 0:
			part.At = at
			homeless = append(homeless, part)
		default:
			parts[name] = append(parts[name], part)
		}
	}
	return homeless
}

// CheckIdle fails if a container can write to the content, or has started since Open and could.
// services are the project's services whose apps are about to start.
func (e *Engine) CheckIdle(ctx context.Context, content Content, p Project, services []string) error {
	now, err := e.list(ctx)
	if err != nil {
		return err
	}
	var users []string
	for _, c := range now {
		same := func(was container) bool { return was.ID == c.ID && was.State.StartedAt == c.State.StartedAt }
		ours := c.label("project") == p.Name
		writes := func(m mount) bool {
			return m.RW && (ours && slices.Contains(services, c.label("service")) || slices.ContainsFunc(content, func(part Part) bool { return part.changedBy(e, m, ours) }))
		}
		if (c.State.Running || c.State.Paused || !slices.ContainsFunc(e.containers, same)) && slices.ContainsFunc(c.Mounts, writes) {
			users = append(users, textfile.AsTyped(strings.TrimPrefix(c.Name, "/")))
		}
	}
	if slices.Sort(users); len(users) > 0 {
		return fmt.Errorf("containers of %s use the data; stop them first: %[1]s stop %s", e.Name, strings.Join(users, " "))
	}
	return nil
}

// changedBy reports whether a writable mount reaches the part. A mount of a directory above it counts
// only in the project itself: tools that watch a host mount all of it.
func (p Part) changedBy(e *Engine, m mount, ofProject bool) bool {
	if p.Dir == "" {
		return p.Engine == e && m.Name == p.Volume
	}
	dir, mounted := realPath(p.Dir), realPath(m.Source)
	return m.Type == "bind" && (pathtree.Within(mounted, dir) || ofProject && pathtree.Within(dir, mounted))
}

func realPath(p string) string {
	p, _ = filepath.Abs(p) // without a working directory, the copy fails
	if target, err := filepath.EvalSymlinks(p); err == nil {
		return target
	}
	return p
}
