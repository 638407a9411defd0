// Package compose converts a Compose project to apps. It declares what means the same in ganglion,
// and reports everything else with its line. Package model reads the files.
//
// The package does no I/O. The caller supplies the local files, and the present state of the mesh.
package compose

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// AcceptAll in Options.Accept accepts every key that cannot be honoured.
const AcceptAll = "all"

// Options choose the form of the apps, and describe the surroundings of the project.
type Options struct {
	Set string // the set of the apps; default: SetName of the project
	// Earlier selects the form of a project that an earlier release deployed. Its apps have the names
	// of the services and the host's network, and no files, secrets or shared volumes.
	Earlier bool
	// HostNetwork is for a mesh without own networks. References replace the names of services.
	HostNetwork bool
	// Dev is for a mesh to play with, where HostNetwork needs no consent.
	Dev bool
	// BelowLineage is for a mesh with a voter that does not know local ports, update.order, or keep_first,
	// file, owner and mode of a volume.
	BelowLineage bool
	// Direct means that the apps are applied, and nobody edits them. Apps then refuses a project with
	// a key that it cannot honour, and Result has no HCL.
	Direct bool
	// Secrets writes passwords into the HCL, in place of secrets of the mesh.
	Secrets bool
	// CopyData lists the local data directories in Result.Data. Otherwise their files refuse the project.
	CopyData bool
	Accept   []string // keys that may be left out, as Error.Keys names them
	// AllMounts lets Result.Mounts describe also the mounts that the mesh has in the same form.
	AllMounts bool

	Apps       []Declared        // the apps of the mesh
	SecretSets map[string]string // the set of each secret of the mesh; nil: not known

	// Dir is the absolute path of the project's directory, and Home that of the user's.
	Dir, Home string
	// ReadFile and Examine take a path that is absolute or relative to Dir. For a missing file, they
	// return an error that wraps fs.ErrNotExist.
	ReadFile func(path string) ([]byte, error)
	Examine  func(path string) (Entry, error)
}

// Declared is an app of the mesh.
type Declared struct {
	Set  string
	Spec intent.App
}

// Result is a converted project.
type Result struct {
	HCL     []byte // the declarations, with the notes as comments
	Intents intent.Intents
	Secrets map[string][]byte // the values of the project's own secrets, by name
	Data    []Data
	Named   []NamedVolume
	Notes   []Note // those of the project, then those of each app; by line
	Mounts  []Note // what the new mounts have become, and what follows from that
}

// Data is a local directory whose files belong into a volume.
type Data struct{ App, Volume, Source string }

// project is the state of one conversion.
type project struct {
	Options
	report
	model     *model.Project
	services  []*service
	named     map[string]*service   // by the name in the file
	hosts     map[string][]*service // by each name that other containers can resolve
	passwords map[model.Part]bool
	secrets   map[string][]byte
	numbered  map[string]bool // the words of the files that end with -1; nil: not searched yet
	data      []Data
	declared  intent.Intents // all but the apps
	searched  int            // bytes of commands and variables that were searched for names
}

// service is a Compose service on its way to an app.
type service struct {
	project *project
	source  *model.Node
	app     intent.App // valid at all times
	present intent.App // as the mesh has it; zero for a new app
	mounts  []*mount
	ports   map[string]model.Pos // on the host's network: where each port is named
	after   []*service           // those in app.After
	needed  bool                 // another service starts after this one, or connects to it
	reached bool                 // another service connects to this one, or waits until it is healthy
	gated   bool                 // this service waits until another is healthy or has completed
	awaited bool                 // another service waits until this one has completed
}

// Apps converts a project. The error is an *Error.
func Apps(m *model.Project, o Options) (Result, error) {
	if o.Set == "" {
		o.Set = SetName(m.Name)
	}
	o.HostNetwork = o.HostNetwork || o.Earlier
	p := &project{Options: o, model: m, named: map[string]*service{}, hosts: map[string][]*service{}, secrets: map[string][]byte{}}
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
	p.markPasswords(m.Root, 0)
	p.declare(list)
	p.readTop()
	// A step needs the results of the steps before it for all services.
	p.each(readImage, readNetworkMode, readService, readPortsAndChecks, readDependencies, readRun, finishLife, readVolumesFrom)
	p.declareMounts()
	p.each(finishNetwork, readRoutes, readSecretBlocks)
	p.readDeclarations()
	p.declareProtection()
	p.each(readUpdate, readOrder, readPlace)
	p.joinOnHostNetwork()
	if p.searched > intent.MaxSpec {
		return Result{}, tooLarge()
	}
	return p.finish()
}

func (p *project) each(steps ...func(*service)) {
	for _, step := range steps {
		for _, s := range p.services {
			if !p.full() {
				step(s)
			}
		}
	}
}

// readTop reports the reader's warnings, the unknown keys and the inactive services.
func (p *project) readTop() {
	for _, w := range p.model.Warnings {
		p.add(finding{Note: Note{Pos: w.Pos}}, "%s", w.Text)
	}
	for _, u := range p.model.Unknown {
		f := finding{Note: Note{Pos: u.Pos}, key: u.Path}
		if s := p.named[u.Service]; s != nil {
			f.App = s.app.Name
		}
		of := "Compose"
		if strings.Contains(u.Path+u.Near, model.Extension) {
			of = "ganglion in this place"
		}
		if u.Near != "" {
			p.add(f, "%s is no key of %s; did you mean %s?", clip.Quoted(u.Path), of, u.Near)
		} else {
			p.add(f, "%s is no key of %s", clip.Quoted(u.Path), of)
		}
	}
	if n := p.model.Inactive; len(n) > 0 {
		var names []string
		for _, s := range n {
			names = append(names, s.Key)
		}
		p.add(finding{Note: Note{Pos: n[0].Pos}}, "these services are left out, because no --profile turns them on: %s", clip.Quoted(strings.Join(names, ", ")))
	}
}

// finish returns the result, or the findings that refuse the project.
func (p *project) finish() (Result, error) {
	if p.full() {
		return Result{}, refuse(model.Pos{}, "more than %d entries have no equivalent; split the project", maxNotes)
	}
	p.noteOpenSecrets()
	p.noteDifferences()
	if p.HostNetwork {
		p.noteOpenPorts()
	}
	if err := p.refusal(); err != nil {
		return Result{}, err
	}
	result := Result{Intents: p.declared, Secrets: p.secrets, Data: p.data, Notes: p.notes(), Mounts: p.describeMounts()}
	result.Named = p.namedVolumes()
	for _, s := range p.services {
		result.Intents.Apps = append(result.Intents.Apps, s.app)
	}
	if err := result.Intents.Validate(); err != nil {
		return Result{}, p.invalid(err)
	}
	if p.Direct {
		return result, nil
	}
	var err error
	result.HCL, err = p.print(result.Notes)
	return result, err
}

// accepts reports whether the project may run without a key.
func (p *project) accepts(key string) bool {
	return p.Earlier || slices.Contains(p.Accept, key) || slices.Contains(p.Accept, AcceptAll)
}

// pattern compiles on first use, so that agents and keepers, which share the binary, pay nothing.
func pattern(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

// put sets a key of a map, and makes the map if it is nil.
func put[K comparable, V any](m *map[K]V, key K, v V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = v
}
