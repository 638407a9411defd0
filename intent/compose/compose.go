// Package compose converts a Compose file to apps. It declares only what means the same in
// ganglion, and reports everything else as a Note with its line.
//
// The package does no I/O. The caller supplies the environment and the files that the Compose
// file names.
package compose

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// MaxFile is the size limit of a Compose file and of each env file, in bytes.
const MaxFile = intent.MaxSpec

// Blank marks a place in a command or an image that the user has to fill in. No program has this
// name, so a copy with an incomplete command fails instead of running something else.
const Blank = "CHANGE-ME"

// maxNotes bounds the work on a file that consists of mistakes.
const maxNotes = 3000

// Input is a Compose file with its surroundings.
type Input struct {
	Source []byte
	// Dir is the name of the file's directory, and the default name of the project.
	Dir string
	// IsDir reports whether the source of a bind mount is a directory. It returns an error if the
	// source cannot be examined. nil: the name decides.
	IsDir func(path string) (bool, error)
	// ReadFile reads .env and env files by their path relative to the Compose file. It returns an
	// error that wraps fs.ErrNotExist for a missing file. nil: there are no files.
	ReadFile func(path string) ([]byte, error)
	// LookupEnv reads the environment, which overrides .env. nil: it is empty.
	LookupEnv func(name string) (string, bool)
	// Secrets allows values from the environment and from env files that look like secrets.
	Secrets bool
	// Direct means that the apps are applied and nobody edits the HCL. It implies Secrets, and
	// Convert refuses a file that lacks a value which an app needs.
	Direct bool
}

// Result is a converted file.
type Result struct {
	HCL     []byte         // valid declarations, with the notes as comments
	Intents intent.Intents // the declarations in HCL
	Notes   []Note         // those of the file, then those of each app; by line
}

// Note reports a part of the file that was left out or needs the user's attention.
type Note struct {
	Line int    // in the Compose file; 0 if the note is about another file
	App  string // empty for a note about the whole file
	Text string // one line of printable text
}

// Error is the reason why a file cannot be converted.
type Error struct {
	Line int // 0 if unknown
	Text string
}

func (e *Error) Error() string {
	if e.Line == 0 {
		return e.Text
	}
	return fmt.Sprintf("line %d: %s", e.Line, e.Text)
}

func refuse(line int, format string, args ...any) error {
	return &Error{line, textfile.Escaped(fmt.Sprintf(format, args...))}
}

func tooLarge() error {
	return refuse(0, "the HCL would have more than %d KiB; split the file", intent.MaxSpec>>10)
}

// project is the state of one conversion.
type project struct {
	notes           // of the whole file
	name     string // as Compose chooses it
	vars     *variables
	services []*service
	named    map[string]*service   // by the name in the file
	hosts    map[string][]*service // by each name that other containers can resolve
	mounts   map[string][]*service // by the source of a volume
	searched int                   // bytes of commands and variables that were searched for names
}

// Convert returns the HCL for a Compose file. The error is an *Error.
func Convert(in Input) (Result, error) {
	root, err := parse(in.Source)
	if err != nil {
		return Result{}, err
	}
	list := root.get("services")
	switch {
	case list == nil || len(list.entries) == 0:
		return Result{}, refuse(0, "the file has no services; a Compose file lists them below the key services")
	case len(list.entries) > intent.MaxApps:
		return Result{}, refuse(list.line, "%d services; at most %d are allowed, so split the file", len(list.entries), intent.MaxApps)
	}
	p := &project{notes: newNotes(new(int)), named: map[string]*service{}, hosts: map[string][]*service{}, mounts: map[string][]*service{}}
	if p.vars, err = newVariables(in); err != nil {
		return Result{}, err
	}
	p.readTop(root)
	p.readName(root)
	p.declare(list)
	// A step needs the results of the steps before it for all services.
	for _, step := range []func(*service){readImage, readService, readDependencies, readRun, finishLife, avoidImagePorts, noteSharing} {
		for _, s := range p.services {
			step(s)
		}
	}
	switch {
	case p.vars.spent > maxExpanded:
		return Result{}, refuse(0, "the variables expand to more than %d MiB; shorten them, or split the file", maxExpanded>>20)
	case p.searched > intent.MaxSpec:
		return Result{}, tooLarge()
	case p.full():
		return Result{}, refuse(0, "more than %d entries have no equivalent; split the file", maxNotes)
	}
	if in.Direct {
		if err := p.finishDirect(); err != nil {
			return Result{}, err
		}
	} else if used := p.vars.sources(); len(used) > 0 {
		p.note(0, "the HCL holds values from %s: look for secrets before you share it", strings.Join(used, ", "))
	}
	return p.print()
}

// finishDirect prepares apps that are applied without an edit. The user does not see the header
// of the HCL, so the differences that can do harm become notes.
func (p *project) finishDirect() error {
	p.services = slices.DeleteFunc(p.services, func(s *service) bool {
		n := s.source.get("profiles")
		unused := !n.empty() && !s.needed // apply would fetch an image that Compose does not need
		if unused {
			p.note(n.line, "service %s is left out: it runs only in a profile", quote(s.source.key))
		}
		return unused
	})
	firstSecret := 0
	for _, s := range p.services {
		if s.gap != nil {
			return refuse(s.gap.Line, "service %s: %s", quote(s.source.key), s.gap.Text)
		}
		for line := range s.secret {
			firstSecret = min(line, cmp.Or(firstSecret, line))
		}
	}
	p.note(0, "copies use the network of their hosts, so ports that the file does not publish are open there too. Volumes do not get the data that Docker has")
	if firstSecret > 0 {
		p.note(firstSecret, "values that look like secrets become part of the apps: whoever reads an app reads them, and plan and apply may print them. To avoid that, convert the file with ganglion compose, and use ganglion secret")
	}
	return nil
}

// readTop reports the top-level keys besides services.
func (p *project) readTop(root *node) {
	for _, n := range root.entries {
		switch {
		case n.key == "services", n.key == "version", n.key == "name", n.empty(), strings.HasPrefix(n.key, "x-"):
		case n.key == "volumes":
			for _, v := range n.entries {
				if !v.empty() {
					p.note(v.line, "the options of volume %s are left out: a volume is a directory on the host of its copy", quote(v.key))
				}
			}
		default:
			p.leaveOut(n, "")
		}
	}
}

// pattern compiles on first use, so that agents and keepers, which share the binary, pay nothing.
func pattern(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

var notInNames = pattern(`[^a-z0-9]+`)

// freeName converts a name to a valid one that is not taken.
func freeName(name, fallback string, taken func(string) bool) string {
	base := notInNames().ReplaceAllString(strings.ToLower(name), "-")
	base = cmp.Or(strings.Trim(base[:min(len(base), intent.MaxName-5)], "-"), fallback)
	name = base
	for n := 2; taken(name); n++ {
		name = base + "-" + strconv.Itoa(n)
	}
	return name
}

// declare creates the services. A service whose name is valid keeps it.
func (p *project) declare(list *node) {
	taken := map[string]bool{}
	for _, n := range list.entries {
		taken[n.key] = true
	}
	for _, n := range list.entries {
		s := &service{notes: newNotes(p.total), project: p, source: n, portLines: map[string]int{}}
		s.app = intent.App{Name: n.key, Run: intent.Run{Image: blankImage}}
		if intent.CheckName(n.key) != nil {
			s.app.Name = freeName(n.key, "app", func(name string) bool { return taken[name] })
			taken[s.app.Name] = true
			s.note(n.line, "service %s is renamed: a name has only a-z, 0-9 and '-'", quote(n.key))
		}
		p.services, p.named[n.key] = append(p.services, s), s
		p.addHost(n.key, s)
	}
}

// header lists the differences that hold for every service.
const header = `# Converted from a Compose file. The comments above an app say what is left to do.
# These differences hold for all apps:
# - An app without a port or a check gets those of its image.
# - A copy runs on any host of the mesh and uses its network, so others can reach all its ports.
# - A copy that exits is restarted, unless its app has once = true.
# - A volume begins with the files that the image has at its path, and belongs to one copy.
# - after waits until the other apps are ready, for at most after_timeout (1m).
`

func (p *project) print() (Result, error) {
	out := bytes.NewBufferString(header)
	result := Result{}
	comment := func(list []Note, app string) {
		slices.SortStableFunc(list, func(a, b Note) int { return a.Line - b.Line })
		for _, n := range slices.Compact(list) {
			n.App = app
			result.Notes = append(result.Notes, n)
			writeComment(out, n)
		}
	}
	if len(p.list) > 0 {
		out.WriteByte('\n')
		comment(p.list, "")
	}
	for _, s := range p.services {
		text, err := hcl.Print(intent.Intents{Apps: []intent.App{s.app}})
		if err != nil {
			return Result{}, refuse(s.source.line, "service %s: %v", quote(s.source.key), err)
		}
		out.WriteByte('\n')
		comment(s.list, s.app.Name)
		if out.Write(text); out.Len() > intent.MaxSpec {
			return Result{}, tooLarge()
		}
	}
	parsed, err := hcl.Parse("HCL", out.Bytes())
	if err != nil { // the limits of all apps together
		return Result{}, refuse(0, "%v", err)
	}
	result.HCL, result.Intents = out.Bytes(), parsed
	return result, nil
}

// writeComment writes a note, wrapped at 100 columns.
func writeComment(out *bytes.Buffer, n Note) {
	line := "#"
	if n.Line > 0 {
		line = fmt.Sprintf("# line %d:", n.Line)
	}
	for word := range strings.FieldsSeq(n.Text) {
		if len(line)+1+len(word) > 100 {
			out.WriteString(line + "\n")
			line = "#  "
		}
		line += " " + word
	}
	out.WriteString(line + "\n")
}
