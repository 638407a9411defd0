// Package compose converts a Compose project to apps. It declares each setting that has an equivalent in ganglion, and
// reports every other setting with its line. Package model reads the files.
//
// The package does no I/O. The caller supplies the local files, and the present state of the mesh.
package compose

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// AcceptAll in Options.Accept accepts every key that cannot be honoured.
const AcceptAll = "all"

// Options control how a project is converted, and describe the mesh and the local files around it.
type Options struct {
	Set string // name under which the apps are applied together; default: derived from the project name
	// HostNetwork puts the apps on the host's network, for a mesh that cannot give copies their own. Names of services
	// in commands and variables are then replaced by references such as ${app.db.pg}.
	HostNetwork bool
	// Dev marks a development mesh. There the user need not confirm, with --accept, that the apps run on the host's network.
	Dev bool
	// BelowWriter means that a voter runs release 0.6, which lacks App.NoBackup, and Restart.Never for an app that is no job.
	BelowWriter bool
	// Direct means that the apps are applied at once, so the user cannot edit them first. The conversion then refuses a
	// project with a key that it cannot honour, and Result has no HCL.
	Direct bool
	// Secrets makes the conversion write passwords into the HCL as plain text, instead of referring to secrets of the mesh.
	Secrets bool
	// CopyData allows bind mounts of local directories that already contain data. They are returned in Result.Data, for the
	// caller to copy into volumes. If CopyData is false, such a directory is an error.
	CopyData bool
	Accept   []string // unsupported Compose keys that the user agrees to drop; see Error.Keys
	// Prune means that the apply deletes the apps of services that were removed from the Compose files.
	Prune bool
	// AllMounts makes Result.Mounts describe all mounts, including those that are already deployed in the same form.
	// It also adds the notes that ask for no action, as a plan shows them.
	AllMounts bool

	Apps       []DeployedApp     // the apps that are already deployed in the mesh
	SecretSets map[string]string // maps each secret in the mesh to the project that owns it; nil if unknown

	// Dir and Home are the absolute paths of the project's directory and of the user's home directory.
	Dir, Home string
	// ReadFile and Examine take a path that is absolute or relative to Dir. For a missing file, they
	// return an error that wraps fs.ErrNotExist.
	ReadFile func(path string) ([]byte, error)
	Examine  func(path string) (LocalPathInfo, error)
}

// DeployedApp is an app that the mesh already has, with the name of its set.
type DeployedApp struct {
	Set  string
	Spec intent.App
}

// Result is a converted project.
type Result struct {
	HCL     []byte // the declarations, with the notes as comments
	Intents intent.Intents
	Secrets map[string][]byte // the values of the project's own secrets, by name
	Data    []LocalDataImport
	Named   []NamedVolume
	Notes   []Note // first the notes about the project, then those of each app; sorted by line
	Mounts  []Note // explains what each new mount was converted to, and the consequences
}

// LocalDataImport is a local directory whose files must be copied into a volume.
type LocalDataImport struct{ App, Volume, Source string }

// project is the state of one conversion.
type project struct {
	Options
	report
	model          *model.Project
	services       []*service
	serviceByName  map[string]*service   // by the service's name in the Compose file
	servicesByHost map[string][]*service // the services, by each hostname that other containers can use for them
	passwords      map[model.TextSegment]bool
	secrets        map[string][]byte
	numberedNames  map[string]bool // words in the Compose files that look like container names (shop-db-1); built lazily
	data           []LocalDataImport
	otherIntents   intent.Intents // the declarations other than apps
	searchedBytes  int            // bytes of commands and variables that were searched for names of services
}

// service holds the state of converting one Compose service to an app.
type service struct {
	project           *project
	source            *model.Node
	app               intent.App // the result so far; every change keeps it valid
	deployed          intent.App // the app as it is now in the mesh; zero for a new app
	mounts            []*mount
	portLines         map[string]model.Pos // for an app on the host's network: the line that names each port
	after             []*service           // the services that this one starts after, matching app.After
	isNeeded          bool                 // another service starts after this one, or connects to it
	isReached         bool                 // another service connects to this one, or waits until it is healthy
	waitsForCondition bool                 // this service waits until another is healthy or has completed
	mustComplete      bool                 // another service waits until this one has completed

	onlyHoldsVolume bool // the service was removed, but its app stays to hold a volume that others mount
}

// Apps converts a project. The error is an *Error.
func Apps(m *model.Project, o Options) (Result, error) {
	if o.Set == "" {
		o.Set = AppSetNameForProject(m.Name)
	}
	p := &project{Options: o, model: m, serviceByName: map[string]*service{}, servicesByHost: map[string][]*service{}, secrets: map[string][]byte{}}

	list := m.Root.Get("services").All()
	switch {
	case len(list) == 0 && len(m.Inactive) > 0:
		return Result{}, refuse(m.Inactive[0].Pos, "all services belong to profiles; turn one on with --profile")
	case len(list) == 0:
		return Result{}, refuse(model.Pos{}, "the project has no services; a Compose file lists them below the key services")
	case len(list) > intent.MaxApps:
		return Result{}, refuse(list[0].Pos, "%d services; at most %d are allowed, so split the project", len(list), intent.MaxApps)
	}

	p.findPasswords(m.Root, "")
	p.markPasswordLines(m.Root, 0)
	p.createServices(list)
	p.reportProjectFindings()

	// Each step runs for all services before the next begins, because later steps read the results for other services.
	p.runSteps(readImage, readNetworkMode, readService, readPortsAndChecks, readDependencies, readCommandAndEnv, setRestartAndDeadlines, readVolumesFrom)
	p.declareMounts()
	p.runSteps(declareServiceNetworks, readRoutes, readSecretBlocks)
	p.readProjectExtension()
	p.declareMirrorsAndBackups()
	p.runSteps(readLifeExtension, readUpdate, readUpdateOrder, readPlacementExtension, readReflexes)
	p.groupHostNetworkServices()

	if p.searchedBytes > intent.MaxSpec {
		return Result{}, tooLargeError()
	}
	return p.finish()
}

func (p *project) runSteps(steps ...func(*service)) {
	for _, step := range steps {
		for _, s := range p.services {
			if !p.hasTooManyFindings() && !s.onlyHoldsVolume {
				step(s)
			}
		}
	}
}

// reportProjectFindings records the loader's warnings, the unknown keys and the inactive services as findings.
func (p *project) reportProjectFindings() {
	for _, w := range p.model.Warnings {
		p.addFinding(finding{Note: Note{Pos: w.Pos}}, "%s", w.Text)
	}

	for _, u := range p.model.Unknown {
		f := finding{Note: Note{Pos: u.Pos}, key: u.Path}
		if s := p.serviceByName[u.Service]; s != nil {
			f.App = s.app.Name
		}
		of := "Compose"
		if strings.Contains(u.Path+u.Near, model.Extension) {
			of = "ganglion in this place"
		}
		if u.Near != "" {
			p.addFinding(f, "%s is no key of %s; did you mean %s?", clip.Quoted(u.Path), of, u.Near)
		} else {
			p.addFinding(f, "%s is no key of %s", clip.Quoted(u.Path), of)
		}
	}

	if n := p.model.Inactive; len(n) > 0 {
		var names []string
		for _, s := range n {
			names = append(names, s.Key)
		}
		p.addFinding(finding{Note: Note{Pos: n[0].Pos}}, "these services are left out, because no --profile turns them on: %s",
			clip.Quoted(strings.Join(names, ", ")))
	}
}

// finish validates the converted apps and returns the result. If the conversion has hit fatal problems, it returns them as
// an error instead.
func (p *project) finish() (Result, error) {
	if p.hasTooManyFindings() {
		return Result{}, refuse(model.Pos{}, "more than %d entries have no equivalent; split the project", maxFindings)
	}

	p.refuseUnsetPasswords()
	p.addPasswordWarnings()
	p.noteDifferencesFromDocker()
	if p.HostNetwork {
		p.noteOpenPorts()
	}
	if err := p.refusalError(); err != nil {
		return Result{}, err
	}

	result := Result{Intents: p.otherIntents, Secrets: p.secrets, Data: p.data, Notes: p.notes(), Mounts: p.describeMounts()}
	result.Named = p.namedVolumes()
	for _, s := range p.services {
		result.Intents.Apps = append(result.Intents.Apps, s.app)
	}
	if err := result.Intents.Validate(); err != nil {
		return Result{}, p.locateProblems(err)
	}

	if p.Direct {
		return result, nil
	}
	var err error
	result.HCL, err = p.printHCL(result.Notes)
	return result, err
}

// accepts reports whether the user has agreed to run the project without this Compose key.
func (p *project) accepts(key string) bool {
	return slices.Contains(p.Accept, key) || slices.Contains(p.Accept, AcceptAll)
}

// put sets a key of a map, and makes the map if it is nil.
func put[K comparable, V any](m *map[K]V, key K, v V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = v
}
