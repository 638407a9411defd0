package state

import (
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
)

// Needs is what a host must have to run an app without an image. An empty field needs nothing.
type Needs struct {
	User    string `json:"user,omitempty"`
	Program string `json:"program,omitempty"` // an absolute path, or a name to look up
	Path    string `json:"path,omitempty"`    // the app's own PATH
	Dir     string `json:"dir,omitempty"`
}

// NeedsOf returns the needs of an app. It leaves out what the app brings along, and what is only known at the start.
func NeedsOf(app intent.App) (needs Needs) {
	run := app.Run
	if run.Image != "" || len(run.Command) == 0 {
		return needs
	}

	brought := slices.AppendSeq(slices.Collect(maps.Keys(app.Mounts)), maps.Keys(app.Files))
	for _, v := range app.Volumes { // order does not matter
		brought = append(brought, v.Path)
	}
	if run.RuntimeDir != "" {
		brought = append(brought, "/run")
	}
	isOfHost := func(p string) bool {
		return path.IsAbs(p) && !strings.Contains(p, "${") && !slices.ContainsFunc(brought, func(dir string) bool {
			return dir != "" && (pathtree.Within(p, dir) || pathtree.Within(dir, p))
		})
	}

	if needs.User = run.User; isOfHost(run.Dir) {
		needs.Dir = run.Dir
	}
	program, searched := run.Command[0], run.Env["PATH"]
	switch {
	case isOfHost(program):
		needs.Program = program
	case strings.ContainsAny(program, "/$"):
	case searched == "" || !slices.ContainsFunc(strings.Split(searched, ":"), func(dir string) bool { return !isOfHost(dir) }):
		needs.Program, needs.Path = program, searched
	}
	return needs
}

// Inquiry is a set of questions for hosts: whether they meet needs, and have files in directories.
type Inquiry struct {
	Needs []Needs
	Dirs  []string
	// Hosts names the hosts to ask. The default is all but the workers, which learn only of apps that they get.
	Hosts []string
}

// Lack is the need of an app that a host does not meet. It is empty if the host meets all.
type Lack string

// The values of Lack.
const (
	LacksUser    Lack = "user"
	LacksProgram Lack = "program"
	LacksDir     Lack = "directory"
)

// Describe names the need that a host lacks, as in `the user "shop"`.
func (n Needs) Describe(lack Lack) string {
	switch lack {
	case LacksUser:
		return "the user " + strconv.Quote(n.User)
	case LacksProgram:
		return "the program " + strconv.Quote(n.Program)
	case LacksDir:
		return "the directory " + strconv.Quote(n.Dir)
	}
	return ""
}

// VolumesOverHostDirs returns the volumes of an app that would start empty at a path of the host. stored is the app as the
// mesh has it, or zero.
func VolumesOverHostDirs(app, stored intent.App) (list []topology.HiddenFiles) {
	if app.Run.Image != "" {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(app.Volumes)) {
		_, exists := stored.Volumes[name]
		if v := app.Volumes[name]; !exists && v.Path != "" && v.From == "" && v.Source == "" && v.File == "" {
			list = append(list, topology.HiddenFiles{App: app.Name, Volume: name, Path: v.Path})
		}
	}
	return list
}

// NeedsOfApp returns the needs of an app's current and stable versions, and those of the other members of its group.
func (s *State) NeedsOfApp(name string) (list []Needs) {
	members := []string{name}
	if g := s.ColocationGroup(name); g != nil {
		members = g.Apps
	}
	for _, member := range members {
		if app, ok := s.AppEntry(member); ok && !app.Spec.PerHost {
			list = append(list, NeedsOf(app.Versions[app.Version]), NeedsOf(app.Versions[app.Stable]))
		}
	}
	return slices.Compact(list)
}

// NeedsOfCopiesOn returns the needs of the apps that have copies or data on some hosts.
func (s *State) NeedsOfCopiesOn(hosts ...string) (list []Needs) {
	if len(hosts) == 0 {
		return nil
	}
	apps := map[string]bool{}
	for _, host := range hosts {
		for p := range s.EachPlacementOn(host) {
			apps[p.App] = true
		}
	}
	for app := range s.AppEntries() {
		if name := app.Spec.Name; apps[name] || slices.ContainsFunc(app.Homes, func(h Home) bool { return slices.Contains(hosts, h.Host) }) {
			list = append(list, s.NeedsOfApp(name)...)
		}
	}
	return list
}
