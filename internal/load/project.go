package load

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/compose"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// ProjectOptions say how a Compose project is read. Most are options of docker compose.
type ProjectOptions struct {
	// Files are further Compose files, which are merged into the first one in this order. Explicit is set if the first file
	// was named with -f. If either field is set, the default override file is not read.
	Files    []string
	Explicit bool
	Name     string // project name; default: the value of --set, or else the name that Compose would choose
	Profiles []string
	EnvFiles []string
	Accept   []string // the unsupported Compose keys that may be ignored, or "all"
	CopyData bool     // new volumes get the files of local data directories, and of Docker or podman volumes
	Form     Form
	// Prune says that the apply deletes the apps of services that were removed from the Compose files. Their named volumes
	// can then pass to other services.
	Prune bool
	// AllMounts emits a note on how each mount is converted. By default only new and changed mounts get one.
	// It also emits the notes that ask for no action.
	AllMounts bool
}

// Form says what to do if the mesh already has apps named like the project's services. Older releases deployed Compose
// projects under such plain names, and did not record which project an app came from.
type Form string

// The values of Form. If none is set, a project updates only the apps of its own set.
const (
	FormEarlier Form = "earlier" // update the existing apps, converting the project as older releases did
	FormNew     Form = "new"     // deploy a new project beside the existing apps, and leave those alone
	FormConvert Form = "convert" // migrate the existing apps, giving them private networks, files and secrets
)

// firstSetFlag returns the flag of the first Compose-only option that is set, or "".
func (o ProjectOptions) firstSetFlag() string {
	switch {
	case o.Name != "":
		return "--project-name"
	case len(o.Profiles) > 0:
		return "--profile"
	case len(o.EnvFiles) > 0:
		return "--env-file"
	case len(o.Accept) > 0:
		return "--accept"
	case o.Form != "":
		return "--" + string(o.Form)
	}
	return ""
}

// DeployedState is the state of the mesh that the conversion of a project needs.
type DeployedState struct {
	Apps       []compose.DeployedApp
	SecretSets map[string]string // maps each secret to the project that owns it; nil if unknown
	Earlier    bool              // a voter runs an earlier release that has no projects
	NoNetworks bool              // no host can give a copy its own network

	// These flags are passed on to compose.Options. The first marks a development mesh. The others are true if a voter
	// runs an older release that lacks some declaration fields.
	Dev, BelowLineage, BelowWriter bool
}

// AddApp records an app of the mesh.
func (s *DeployedState) AddApp(appSetName string, spec intent.App) {
	s.Apps = append(s.Apps, compose.DeployedApp{Set: appSetName, Spec: spec})
}

// Project holds the results of converting a Compose project, apart from its intents.
type Project struct {
	Set     string
	Secrets map[string][]byte
	Data    []compose.LocalDataImport // local directories to copy into volumes, relative to the working directory
	// Name is the project's name in Docker. The next field holds Docker's names for its volumes. Both are empty if the
	// project is converted as older releases did (FormEarlier).
	Name  string
	Named []compose.NamedVolume
	// Inactive lists the project's deployed apps whose Compose profile is now off. Dropped lists those whose service was
	// removed from the Compose files.
	Inactive, Dropped []string
	// These fields count the converted apps that are already deployed, and those that are new.
	Stays, Added int
}

// convertForMesh converts a Compose project, taking into account what is already deployed. It refuses to overwrite apps that
// the project does not own, unless Loader.Take is set.
func (l Loader) convertForMesh(ctx context.Context, src *composeSource) (intent.Intents, *Project, error) {
	var mesh *DeployedState
	if l.Mesh != nil {
		var err error
		if mesh, err = l.Mesh(ctx); err != nil {
			return intent.Intents{}, nil, err
		}
	}

	o := compose.Options{Set: src.set, Direct: true, Accept: l.Project.Accept, CopyData: l.Project.CopyData, Prune: l.Project.Prune}
	p := conversionPlan{legacy: l.Project.Form == FormEarlier}
	if mesh != nil {
		var err error
		if p, err = l.planConversion(src, mesh); err != nil {
			return intent.Intents{}, nil, api.Errorf(api.CodeRejected, "project %s: %v", src.set, err)
		}
		o.Apps, o.SecretSets = slices.Clone(mesh.Apps), mesh.SecretSets
		o.AllMounts = l.Project.AllMounts
		for i, d := range o.Apps {
			if slices.Contains(p.adopted, d.Spec.Name) {
				o.Apps[i].Set = src.set
			}
		}
		// Fall back to the host's network if no host supports private networks. If the project already uses them, the
		// capable hosts may only be down. The fallback then needs an explicit "--accept host-network"; "--accept all" is not
		// enough.
		isolated := slices.ContainsFunc(o.Apps, func(d compose.DeployedApp) bool { return d.Set == src.set && d.Spec.Run.OwnNetwork() })
		o.HostNetwork = mesh.NoNetworks && (!isolated || slices.Contains(o.Accept, compose.AcceptHostNetwork))
		o.Dev, o.BelowLineage, o.BelowWriter = mesh.Dev, mesh.BelowLineage, mesh.BelowWriter
	}

	if o.Earlier = p.legacy; o.Earlier && o.CopyData {
		return intent.Intents{}, nil, api.Invalidf("project %s: --copy-data does not work in the form of an earlier release; add --convert, or use ganglion cp",
			src.set)
	}
	if p.note != "" {
		l.Note(p.note)
	}
	if o.HostNetwork && !o.Earlier {
		l.Note("no host of the mesh can give a copy a network of its own (ganglion services), so two projects cannot use the same port on one host")
	}

	if err := l.keepSecretsOfUnsetVars(src, o); err != nil {
		return intent.Intents{}, nil, api.Invalid(err)
	}
	result, err := src.convert(o)
	if err != nil {
		return intent.Intents{}, nil, api.Invalid(err)
	}

	project, err := l.compareWithMesh(src, o, result)
	if err == nil {
		src.emitNotes(l.Note, result.Notes)
	}
	if err == nil && mesh != nil {
		src.emitNotes(l.Note, result.Mounts)
	}
	return result.Intents, project, err
}

// keepSecretsOfUnsetVars reloads the project if some unset variables correspond to secrets that the mesh has, so that the apps
// keep those values.
func (l Loader) keepSecretsOfUnsetVars(src *composeSource, o compose.Options) (err error) {
	kept := compose.UnsetVarsWithStoredSecret(src.model, src.withLocalFiles(o))
	if len(kept) == 0 || o.Earlier {
		return nil
	}
	for _, name := range kept {
		l.Note(name + " is not set, so the apps keep the value that the mesh has; to empty it, write " + name + "=")
	}

	outer := src.input.LookupEnv
	src.input.LookupEnv = func(name string) (string, bool) {
		if slices.Contains(kept, name) {
			return compose.ReuseSecretMarker, true
		}
		if outer == nil {
			return "", false
		}
		return outer(name)
	}
	src.model, err = model.Load(src.input)
	return err
}

// compareWithMesh builds the Project for a conversion result by comparing its apps with those of the mesh. It refuses to
// replace an app of another set unless Loader.Take is set.
func (l Loader) compareWithMesh(src *composeSource, o compose.Options, result compose.Result) (*Project, error) {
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
			return nil, api.Errorf(api.CodeRejected, "project %s: app %s belongs to %s; rename its service, or say --take to replace the app and move it to %[1]s",
				src.set, d.Spec.Name, describeAppSet(d.Set))
		case declared:
			p.Stays++
		case d.Set != src.set:
		case src.isInactive(d.Spec):
			p.Inactive = append(p.Inactive, d.Spec.Name)
		default:
			p.Dropped = append(p.Dropped, d.Spec.Name)
		}
	}
	p.Added = len(result.Intents.Apps) - p.Stays
	return p, nil
}

func describeAppSet(name string) string {
	if name == "" {
		return "no set"
	}
	return "the set " + textfile.Escaped(name)
}

func hasApp(apps []intent.App, name string) bool {
	return slices.ContainsFunc(apps, func(a intent.App) bool { return a.Name == name })
}
