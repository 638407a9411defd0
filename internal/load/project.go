package load

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// ProjectOptions say how a Compose project is read. Most are options of docker compose.
type ProjectOptions struct {
	// Files are further Compose files, which are merged into the first one in this order, or further paths with HCL.
	// Explicit is set if the first file was named with -f. If either field is set, the default override file is not read.
	Files    []string
	Explicit bool
	Name     string // the project, whose prefix the names get; default for Compose: the value of --set, or else as Compose chooses
	Profiles []string
	EnvFiles []string
	Accept   []string // the unsupported Compose keys that may be ignored, or "all"
	CopyData bool     // new volumes get the files of local data directories, and of Docker or podman volumes
	// Convert lets the project take over its apps in the form of release 0.2, which have the plain names of its services.
	// They keep their names and volumes, and restart once. Without Convert, such a project is refused.
	Convert bool
	// Prune says that the apply deletes the apps of services that were removed from the Compose files. Their named volumes
	// can then pass to other services.
	Prune bool
	// AllMounts emits a note on how each mount is converted. By default only new and changed mounts get one.
	// It also emits the notes that ask for no action.
	AllMounts bool
}

// firstSetFlag returns the flag of the first Compose-only option that is set, or "".
func (o ProjectOptions) firstSetFlag() string {
	switch {
	case len(o.Profiles) > 0:
		return "--profile"
	case len(o.EnvFiles) > 0:
		return "--env-file"
	case len(o.Accept) > 0:
		return "--accept"
	case o.Convert:
		return "--convert"
	}
	return ""
}

// DeployedState is the state of the mesh that the conversion of a project needs.
type DeployedState struct {
	Apps       []compose.DeployedApp
	SecretSets map[string]string // maps each secret to the project that owns it; nil if unknown
	Partial    []string          // the projects that have more apps than the user may see
	NoNetworks bool              // no host can give a copy its own network

	Dev, BelowWriter bool // see compose.Options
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
	// Name is the project's name in Docker. The next field holds Docker's names for its volumes.
	Name  string
	Named []compose.NamedVolume
	// Inactive lists the project's deployed apps whose Compose profile is now off. Dropped lists those whose service was
	// removed from the Compose files.
	Inactive, Dropped []string
	// Lost lists the settings of deployed apps that lose their value, because a variable is not set.
	Lost []compose.LostValue
	// These fields count the converted apps that are already deployed, and those that are new.
	Stays, Added int

	Variables map[string]string // the name of the variable that has supplied each value
}

// convertForMesh converts a Compose project, taking into account what is already deployed.
func (l Loader) convertForMesh(ctx context.Context, src *composeSource) (intent.Intents, *Project, error) {
	var mesh *DeployedState
	if l.Mesh != nil {
		var err error
		if mesh, err = l.Mesh(ctx); err != nil {
			return intent.Intents{}, nil, err
		}
	}

	o := compose.Options{Set: src.set, Direct: true, Accept: l.Project.Accept, CopyData: l.Project.CopyData, Prune: l.Project.Prune}
	if mesh != nil {
		adopted, err := l.appsToAdopt(src, mesh.Apps)
		if err != nil {
			return intent.Intents{}, nil, api.Errorf(api.CodeRejected, "project %s: %v", src.set, err)
		}
		o.Apps, o.SecretSets = slices.Clone(mesh.Apps), mesh.SecretSets
		o.AllMounts = l.Project.AllMounts
		for i, d := range o.Apps {
			if slices.Contains(adopted, d.Spec.Name) {
				o.Apps[i].Set = src.set
			}
		}
		// Fall back to the host's network if no host supports private networks. If the project already uses them, the
		// capable hosts may only be down. The fallback then needs an explicit "--accept host-network"; "--accept all" is not
		// enough.
		isolated := slices.ContainsFunc(o.Apps, func(d compose.DeployedApp) bool { return d.Set == src.set && d.Spec.Run.OwnNetwork() })
		o.HostNetwork = mesh.NoNetworks && (!isolated || slices.Contains(o.Accept, compose.AcceptHostNetwork))
		o.Dev, o.BelowWriter = mesh.Dev, mesh.BelowWriter
	}

	if o.HostNetwork {
		l.Note("no host of the mesh can give a copy a network of its own (ganglion services), so two projects cannot use the same port on one host")
	}

	if err := l.keepSecretsOfUnsetVars(src, o); err != nil {
		return intent.Intents{}, nil, api.Invalid(err)
	}
	result, err := src.convert(o)
	if err != nil {
		return intent.Intents{}, nil, api.Invalid(err)
	}

	src.emitNotes(l.Note, result.Notes)
	if mesh != nil {
		src.emitNotes(l.Note, result.Mounts)
	}
	return result.Intents, src.compareWithMesh(o.Apps, result), nil
}

// keepSecretsOfUnsetVars reloads the project if some unset variables correspond to secrets that the mesh has, so that the apps
// keep those values.
func (l Loader) keepSecretsOfUnsetVars(src *composeSource, o compose.Options) (err error) {
	kept := compose.UnsetVarsWithStoredSecret(src.model, src.withLocalFiles(o))
	if len(kept) == 0 {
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

// compareWithMesh builds the Project for a conversion result by comparing its apps with those of the mesh.
func (s *composeSource) compareWithMesh(deployed []compose.DeployedApp, result compose.Result) *Project {
	p := &Project{Set: s.set, Secrets: result.Secrets, Name: s.model.Name, Named: result.Named, Variables: map[string]string{}}
	addVariableValues(p.Variables, s.model.Root)
	for _, d := range result.Data {
		d.Source = s.dir.path(d.Source)
		p.Data = append(p.Data, d)
	}

	for _, d := range deployed {
		switch {
		case hasApp(result.Intents.Apps, d.Spec.Name):
			p.Stays++
		case d.Set != s.set:
		case s.isInactive(d.Spec):
			p.Inactive = append(p.Inactive, d.Spec.Name)
		default:
			p.Dropped = append(p.Dropped, d.Spec.Name)
		}
	}
	p.Lost = compose.FindLostValues(s.model, deployed, result.Intents.Apps)
	p.Added = len(result.Intents.Apps) - p.Stays
	return p
}

func hasApp(apps []intent.App, name string) bool {
	return slices.ContainsFunc(apps, func(a intent.App) bool { return a.Name == name })
}
