package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// Limits of the record of a project.
const (
	MaxReleases     = 100
	MaxReleaseBytes = 8 << 20 // of all releases of a project, with their declarations
	MaxNoteBytes    = 200

	maxDeletedProjects = 1000
)

// Project is the record of a project's releases. It exists from the first apply at WriterLevel.
type Project struct {
	Name string `json:"name"`
	// Prefixed is set once apply -p or a Compose file has declared the project.
	Prefixed bool `json:"prefixed,omitempty"`
	// Last is the highest number so far. It outlives the project, so that a project of the same name counts on.
	Last int `json:"last"`
	// Deleted is the log index at which the project lost its last app, or 0. A deleted project has no releases.
	Deleted  uint64          `json:"deleted,omitempty"`
	Releases []StoredRelease `json:"releases,omitempty"` // oldest first
	// Declarations has each distinct declaration of the releases once, by ReleasedApp.Key.
	Declarations map[string]ReleasedDeclaration `json:"declarations,omitempty"`
}

// StoredRelease is a release with the versions of its apps and secrets.
type StoredRelease struct {
	topology.Release
	Index  uint64 `json:"index"`
	At     int64  `json:"at,omitempty"` // Unix seconds by the proposer's clock; 0 if unknown
	By     string `json:"by,omitempty"`
	Reason string `json:"reason,omitempty"` // why the release failed
	// UpdatesApps is set if the release gave an app another version, or added one.
	UpdatesApps bool                   `json:"updates_apps,omitempty"`
	Apps        map[string]ReleasedApp `json:"apps"`              // all apps of the project
	Secrets     []SecretRef            `json:"secrets,omitempty"` // the values that these apps use, sorted by name
	Bytes       int                    `json:"bytes,omitempty"`   // the encoded size when it began
}

// ReleasedApp is the version that an app has in a release.
type ReleasedApp struct {
	Version string `json:"version"`
	Key     string `json:"key,omitempty"` // in Project.Declarations
}

// ReleasedDeclaration is a declaration that releases share.
type ReleasedDeclaration struct {
	Spec  intent.App `json:"spec"`
	Bytes int        `json:"bytes"`
}

// Project returns the record of a project. It is empty if the project has never had a release.
func (s *State) Project(name string) Project {
	p, _ := lookupValue(s.projects, name)
	return p
}

// projectsToRestore returns the records of all projects, or nil. A mesh below WriterLevel accepts only nil.
func (s *State) projectsToRestore() []Project {
	if s.projects.Len() == 0 {
		return nil
	}
	return listValues(s.projects)
}

// Latest returns the present release, or the zero value.
func (p Project) Latest() StoredRelease {
	if len(p.Releases) == 0 {
		return StoredRelease{}
	}
	return p.Releases[len(p.Releases)-1]
}

// Release returns a kept release by its number.
func (p Project) Release(number int) (StoredRelease, bool) {
	if i := slices.IndexFunc(p.Releases, func(r StoredRelease) bool { return r.Number == number }); i >= 0 {
		return p.Releases[i], true
	}
	return StoredRelease{}, false
}

// LastUpdate returns the position in Releases of the newest release that is a rollback or has updated an app, or -1.
func (p Project) LastUpdate() int {
	for i, r := range slices.Backward(p.Releases) {
		if r.UpdatesApps || r.RollbackTo != 0 {
			return i
		}
	}
	return -1
}

func (p Project) bytes() (n int) {
	for _, r := range p.Releases {
		n += r.Bytes
	}
	for _, d := range p.Declarations { // order does not matter
		n += d.Bytes
	}
	return n
}

// check verifies the invariants of a project from a snapshot.
func (p Project) check() error {
	last := 0
	for _, r := range p.Releases {
		if r.Number <= last || r.Number > p.Last || len(r.Note) > MaxNoteBytes {
			return fmt.Errorf("project %s: its release %d is invalid", Clip(p.Name), r.Number)
		}
		last = r.Number
	}
	return nil
}

// DeclarationIn returns the declaration that an app has in a release of a project, if the mesh still stores it.
func (s *State) DeclarationIn(p Project, r StoredRelease, app string) (intent.App, bool) {
	if d, ok := p.Declarations[r.Apps[app].Key]; ok {
		return d.Spec, true
	}
	stored, _ := s.App(app)
	spec, ok := stored.Versions[r.Apps[app].Version]
	return spec, ok
}

// WithReleasedVersion returns the app with the given version among its Versions, if only a release still stores that one.
func (s *State) WithReleasedVersion(a App, version string) App {
	if _, kept := a.Versions[version]; kept || version == "" {
		return a
	}
	p := s.Project(a.Set)
	for _, r := range slices.Backward(p.Releases) {
		released := r.Apps[a.Spec.Name]
		if d, ok := p.Declarations[released.Key]; ok && released.Version == version {
			a.Versions = maps.Clone(a.Versions)
			a.Versions[version] = d.Spec
			break
		}
	}
	return a
}

// RollbackChangesVersion reports whether a rollback would give the app another version. It would not if the two versions
// differ only in values of secrets that are obsolete.
func (s *State) RollbackChangesVersion(app, version string) bool {
	a, _ := s.App(app)
	spec, replaced := s.replaceObsoleteValues(s.WithReleasedVersion(a, version), version)
	return version != a.Version && (replaced == "" || s.VersionOf(spec) != a.Version)
}

// AppsOfProject returns the apps of a project by name.
func (s *State) AppsOfProject(project string) (apps []App) {
	for e := range s.AppEntries() {
		if e.Set == project {
			apps = append(apps, e.App)
		}
	}
	return apps
}

// ReleaseOf returns a release without a number, in which each app has the version that versionOf returns. It leaves out
// the apps for which that is "".
func (s *State) ReleaseOf(apps []App, versionOf func(App) string) StoredRelease {
	r, secrets := StoredRelease{Apps: map[string]ReleasedApp{}}, map[string]int{}
	for _, a := range apps {
		if version := versionOf(a); version != "" {
			r.Apps[a.Spec.Name] = ReleasedApp{Version: version}
			for name, use := range a.Versions[version].Secrets { // order does not matter
				if use.Certificate == "" {
					secrets[name] = max(secrets[name], use.Version)
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		value, _ := s.secrets.Value(name, secrets[name])
		r.Secrets = append(r.Secrets, SecretRef{name, secrets[name], value.ID})
	}
	return r
}

// CheckProjectForm refuses an apply with -p to a project that --set has made, and the reverse. Either would declare each app
// a second time, under another name.
func (s *State) CheckProjectForm(project string, prefixed bool, declared []intent.App) *topology.Rejected {
	if project == "" || len(declared) == 0 {
		return nil
	}
	if prefixed {
		// Compose has made the apps with a service name, and those that apply --convert declares again without the prefix.
		isFromCompose := func(a App) bool {
			name := a.Spec.Name
			return a.Spec.Service != "" ||
				!strings.HasPrefix(name, project+"-") && slices.ContainsFunc(declared, func(d intent.App) bool { return d.Name == name && d.Service != "" })
		}
		if apps := s.AppsOfProject(project); len(apps) > 0 && !s.Project(project).Prefixed && !slices.ContainsFunc(apps, isFromCompose) {
			return reject(topology.RejectConflict, "apply project %s: it was made with --set, so the names of its apps get no prefix; "+
				"apply it with --set %[1]s, or choose another project", Clip(project))
		}
		return nil
	}

	// Names that have the prefix already are harmless, as in the output of show, or in a Compose file that a command of 0.6 sends.
	for _, spec := range declared {
		owner, _ := s.SetOf(spec.Name)
		if s.Project(project).Prefixed && owner != project && spec.Service == "" && !naming.HasPrefix(project, spec.Name) {
			return reject(topology.RejectConflict, "apply project %s: it was made with -p or from Compose, so the names of its apps have its prefix, "+
				"and %s would get none; apply it with -p %[1]s, or choose another project", Clip(project), spec.Name)
		}
	}
	return nil
}

// provedVersion returns the last version of an app that is known to work, or else its present one. A scheduled job may
// not have run for many versions.
func provedVersion(a App) string {
	if a.IsJob() {
		return a.Version
	}
	return cmp.Or(a.Stable, a.Version)
}
