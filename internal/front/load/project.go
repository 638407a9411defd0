package load

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// ProjectOptions say how a Compose project is read. Most are options of docker compose.
type ProjectOptions struct {
	// Files are merged into the first file, in this order. Explicit is set if the first file was
	// named as by -f. Either keeps the default override file from being read.
	Files    []string
	Explicit bool
	Name     string // default: the set, or else as Compose chooses it
	Profiles []string
	EnvFiles []string
	Accept   []string // keys that may be left out, or "all"
	CopyData bool     // new volumes get the files of local data directories, and of an engine's volumes
	Form     Form
	// AllMounts notes what each mount becomes. By default only new and changed ones have a note.
	AllMounts bool
}

// Form says what becomes of apps that an earlier release has deployed under the names of a
// project's services.
type Form string

// The forms. By default the apps are compared with the project, and doubt is an error.
const (
	FormEarlier Form = "earlier" // they are the project's, and keep their form
	FormNew     Form = "new"     // they belong to something else
	FormConvert Form = "convert" // they are the project's, and get the present form
)

// used names an option that is set, or returns "".
func (o ProjectOptions) used() string {
	switch {
	case o.Name != "":
		return "--project-name"
	case len(o.Profiles) > 0:
		return "--profile"
	case len(o.EnvFiles) > 0:
		return "--env-file"
	case len(o.Accept) > 0:
		return "--accept"
	case o.CopyData:
		return "--copy-data"
	case o.Form != "":
		return "--" + string(o.Form)
	}
	return ""
}

// Mesh is the state of the mesh that the conversion of a project needs.
type Mesh struct {
	Apps       []compose.Declared
	SecretSets map[string]string // nil: not known
	Earlier    bool              // a voter is of a release that knows no projects
	NoNetworks bool              // no host can give a copy its own network

	Dev, BelowLineage bool // see compose.Options
}

// Add records an app of the mesh.
func (m *Mesh) Add(set string, spec intent.App) {
	m.Apps = append(m.Apps, compose.Declared{Set: set, Spec: spec})
}

// Project is the part of a converted project that is not its intents.
type Project struct {
	Set     string
	Secrets map[string][]byte
	Data    []compose.Data // Source is relative to the working directory
	// Name and Named are what Docker calls the project and its volumes. The form of an earlier release has neither.
	Name  string
	Named []compose.NamedVolume
	// The apps of Set that the intents lack are Inactive if only a profile is off, and else Dropped.
	Inactive, Dropped []string
}

// plan is how a project is converted for a mesh.
type plan struct {
	earlier bool
	adopted []string // apps that the project takes as its own
	note    string
}

// convertFor converts a project for the mesh, and makes sure that it takes no app of another.
func (l Loader) convertFor(ctx context.Context, src *source) (intent.Intents, *Project, error) {
	var mesh *Mesh
	if l.Mesh != nil {
		var err error
		if mesh, err = l.Mesh(ctx); err != nil {
			return intent.Intents{}, nil, err
		}
	}
	o := compose.Options{Set: src.set, Direct: true, Accept: l.Project.Accept, CopyData: l.Project.CopyData}
	p := plan{earlier: l.Project.Form == FormEarlier}
	if mesh != nil {
		var err error
		if p, err = l.plan(src, mesh); err != nil {
			return intent.Intents{}, nil, api.Errorf(api.CodeRejected, "project %s: %v", src.set, err)
		}
		o.Apps, o.SecretSets = slices.Clone(mesh.Apps), mesh.SecretSets
		o.AllMounts = l.Project.AllMounts
		for i, d := range o.Apps {
			if slices.Contains(p.adopted, d.Spec.Name) {
				o.Apps[i].Set = src.set
			}
		}
		// Hosts that are off must not open the private ports of a project, not even with --accept all.
		isolated := slices.ContainsFunc(o.Apps, func(d compose.Declared) bool { return d.Set == src.set && d.Spec.Run.OwnNetwork() })
		o.HostNetwork = mesh.NoNetworks && (!isolated || slices.Contains(o.Accept, compose.AcceptHostNetwork))
		o.Dev, o.BelowLineage = mesh.Dev, mesh.BelowLineage
	}
	if o.Earlier = p.earlier; o.Earlier && o.CopyData {
		return intent.Intents{}, nil, api.Invalidf("project %s: --copy-data does not work in the form of an earlier release; add --convert, or use ganglion cp", src.set)
	}
	if p.note != "" {
		l.Note(p.note)
	}
	if o.HostNetwork && !o.Earlier {
		l.Note("no host of the mesh can give a copy a network of its own (ganglion services), so two projects cannot use the same port on one host")
	}
	result, err := src.convert(o)
	if err != nil {
		return intent.Intents{}, nil, api.Invalid(err)
	}
	project, err := l.project(src, o, result)
	if err == nil {
		src.note(l.Note, result.Notes)
	}
	if err == nil && mesh != nil {
		src.note(l.Note, result.Mounts)
	}
	return result.Intents, project, err
}

// project compares a converted project with the apps of the mesh.
func (l Loader) project(src *source, o compose.Options, result compose.Result) (*Project, error) {
	p := &Project{Set: src.set, Secrets: result.Secrets}
	if !o.Earlier {
		p.Name, p.Named = src.model.Name, result.Named
	}
	for _, d := range result.Data {
		d.Source = src.dir.path(d.Source)
		p.Data = append(p.Data, d)
	}
	for _, d := range o.Apps {
		switch declared := hasApp(result.Intents.Apps, d.Spec.Name); {
		case declared && d.Set != src.set && !l.Take:
			return nil, api.Errorf(api.CodeRejected, "project %s: app %s belongs to %s; rename its service, or say --take to replace the app and move it to %[1]s", src.set, d.Spec.Name, setText(d.Set))
		case declared || d.Set != src.set:
		case src.inactive(d.Spec):
			p.Inactive = append(p.Inactive, d.Spec.Name)
		default:
			p.Dropped = append(p.Dropped, d.Spec.Name)
		}
	}
	return p, nil
}

func setText(set string) string {
	if set == "" {
		return "no set"
	}
	return "the set " + textfile.Escaped(set)
}

func hasApp(apps []intent.App, name string) bool {
	return slices.ContainsFunc(apps, func(a intent.App) bool { return a.Name == name })
}

// plan chooses the form of a project.
func (l Loader) plan(src *source, mesh *Mesh) (plan, error) {
	form, present := l.Project.Form, false
	plain := map[string][]intent.App{} // the apps without a service name, by set
	for _, d := range mesh.Apps {
		if d.Spec.Service == "" {
			plain[d.Set] = append(plain[d.Set], d.Spec)
		} else if d.Set == src.set && src.model.Root.Get("services", d.Spec.Service) != nil {
			present = true
		}
	}
	switch {
	case present && form == FormEarlier:
		return plan{}, errors.New("it has the present form, and cannot go back; leave out --earlier")
	case present:
		return plan{}, nil
	case mesh.Earlier && (form == FormNew || form == FormConvert):
		return plan{}, fmt.Errorf("--%s needs a later release than some voters run; upgrade their agents first (ganglion peers lists them)", form)
	}
	var apps []intent.App
	if len(plain) > 0 {
		apps = src.earlierApps()
	}
	return choose(src.set, form, apps, plain, mesh.Earlier)
}

// choose decides on a project whose apps in the form of earlier releases are apps. plain holds the
// apps of the mesh that such a release may have deployed, by set.
func choose(set string, form Form, apps []intent.App, plain map[string][]intent.App, earlierMesh bool) (plan, error) {
	overlap := func(set string) (names []string) {
		for _, a := range apps {
			if hasApp(plain[set], a.Name) {
				names = append(names, a.Name)
			}
		}
		return names
	}
	own, free := overlap(set), overlap("")
	const kept = "keeps the names, volumes and ports of an earlier release; apply --convert gives it its own network, files and secrets"
	switch {
	case len(own) > 0 && form == FormNew:
		return plan{}, fmt.Errorf("it has the apps of an earlier release already (%s); name a new project with --project-name", listOf(own))
	case len(own) > 0 && form == FormEarlier:
		return plan{earlier: true, adopted: free}, nil
	case len(own) > 0 && form == FormConvert:
		return plan{}, nil
	case len(own) > 0 && earlierMesh:
		return plan{earlier: true, note: earlierMeshNote}, nil
	case len(own) > 0:
		return plan{earlier: true, note: "project " + set + " " + kept}, nil
	case form == FormNew:
		return plan{}, nil
	case form == FormEarlier:
		return plan{earlier: true, adopted: free}, nil
	}
	switch like := recognize(apps, plain[""]); {
	case like == sameProject:
		p := plan{earlier: form != FormConvert, adopted: free, note: "these apps agree with the file, and now belong to project " + set + ": " + listOf(free)}
		if p.earlier && !earlierMesh {
			p.note += ". It " + kept
		}
		return p, nil
	case len(free) > 0 && earlierMesh:
		return plan{}, fmt.Errorf("the mesh has apps with the names of its services, which may be another project's: %s. If they are this project's, add --earlier. "+
			"To run it beside them, first upgrade the agents of all voters (ganglion peers lists them)", listOf(free))
	case len(free) > 0 && form == FormConvert:
		return plan{}, fmt.Errorf("the apps with the names of its services differ from the file: %s. If they are this project's, apply once with --earlier, and then with --convert", listOf(free))
	case like == undecided:
		return plan{}, fmt.Errorf("the mesh has similar apps with the names of its services, and no record of their project: %s. "+
			"If they are this project's, add --earlier: it replaces them and runs on their data. If not, add --new: it makes a project beside them", listOf(free))
	case earlierMesh:
		return plan{earlier: true, note: earlierMeshNote}, nil
	}
	for _, other := range slices.Sorted(maps.Keys(plain)) { // an earlier apply may have had --set
		if other != "" && recognize(apps, plain[other]) == sameProject {
			return plan{}, fmt.Errorf("the set %s has apps that agree with the file: %s. To update them, add --set %[1]s. To make a project beside them, add --new", textfile.AsTyped(other), listOf(overlap(other)))
		}
	}
	if form == FormConvert {
		return plan{}, errors.New("no app of an earlier release has the name of one of its services; leave out --convert, or add the --set of those apps")
	}
	if len(free) > 0 {
		return plan{note: "project " + set + " is new, and leaves these apps as they are: " + listOf(free)}, nil
	}
	return plan{}, nil
}

const earlierMeshNote = "a voter is of an earlier release, so the apps have the names of their services, and no files or secrets; after the upgrade, apply --convert changes that"

// listOf joins the first names of a list.
func listOf(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
