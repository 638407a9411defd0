// Package units converts the services and timers of systemd to apps, and finds the units that still run on this machine.
package units

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// File is a unit file, the output of systemctl cat, or the name of an installed unit.
type File struct {
	Path string // empty for standard input
	Text []byte
	Unit string // a name such as web or web@a.timer, in place of Path and Text
}

// Result is the outcome of Convert.
type Result struct {
	Apps  []intent.App
	HCL   []byte
	Notes []Note
}

// Note says what the user must know or do about a unit.
type Note struct {
	Unit string
	Line string // the setting, as in "Nice=5"; empty for a note about the whole unit
	Text string
	Risk api.RiskKind // set if the user must accept the difference
}

func (n Note) String() string { return textfile.Escaped(n.Unit + ": " + n.withoutUnit()) }

func (n Note) withoutUnit() string {
	if n.Line == "" {
		return n.Text
	}
	return n.Line + ": " + n.Text
}

// converter holds what the units of one conversion share.
type converter struct {
	machine      Machine
	showsSecrets bool
	services     []*service
	secrets      map[string]string // the values of the secrets that the apps use, by name
}

// Convert returns an app for each service. A timer makes its service a job. Passwords become secrets of the mesh, unless
// showSecrets is set. The error has one line for each unit that cannot become an app.
func Convert(files []File, machine Machine, showSecrets bool) (Result, error) {
	all, err := readUnits(files, machine)
	if err != nil {
		return Result{}, err
	}
	c := &converter{machine: machine, showsSecrets: showSecrets, secrets: map[string]string{}}
	if err := c.pairUnits(all); err != nil {
		return Result{}, err
	}

	var errs []error
	for _, s := range c.services {
		if err := s.convert(); err != nil {
			errs = append(errs, errors.New(Note{Unit: s.name, Text: err.Error()}.String()))
		}
	}
	if len(errs) > 0 {
		return Result{}, errors.Join(errs...)
	}

	c.shareVolumes()
	c.orderStarts()
	return c.result()
}

// pairUnits makes a service for each unit of that kind, and gives it its timer.
func (c *converter) pairUnits(all []*unitFile) error {
	for _, u := range all {
		if path.Ext(u.name) != ".service" {
			continue
		}
		name := AppName(u.name)
		if other := c.serviceOfApp(name); other != nil {
			return fmt.Errorf("%s and %s would both be the app %s; convert them apart", quote(other.name), quote(u.name), name)
		}
		c.services = append(c.services, &service{converter: c, unitFile: u, app: intent.App{Name: name}})
	}

	for _, u := range all {
		if path.Ext(u.name) != ".timer" {
			continue
		}
		switch s := c.serviceOfApp(AppName(u.starts)); {
		case path.Ext(u.starts) != ".service":
			return fmt.Errorf("%s starts %s, which is no service; leave it out", quote(u.name), quote(u.starts))
		case s == nil || s.name != u.starts:
			return fmt.Errorf("%s starts %s; name that unit too", quote(u.name), quote(u.starts))
		case s.timer != nil:
			return fmt.Errorf("%s and %s start the same service; convert them apart", quote(s.timer.name), quote(u.name))
		default:
			s.timer = u
		}
	}
	return nil
}

func (c *converter) serviceOfApp(name string) *service {
	if i := slices.IndexFunc(c.services, func(s *service) bool { return s.app.Name == name }); i >= 0 {
		return c.services[i]
	}
	return nil
}

// orderStarts turns the dependencies among the converted services into the field after.
func (c *converter) orderStarts() {
	for _, s := range c.services {
		for _, dep := range s.dependencies {
			switch other := c.serviceOfApp(AppName(dep.value)); {
			case path.Ext(dep.value) == ".socket":
				s.note(dep, "nothing passes a socket to the program; let it listen by itself, and declare a port")
			case other == nil || other.name != dep.value:
				s.dependOnHostUnit(dep)
			case other == s || other.app.Schedule != "":
				s.note(dep, "an app waits neither for itself nor for a job with a schedule")
			case dep.key != "After":
				s.note(dep, "apps start and stop by themselves; only after orders their starts")
			case !slices.Contains(s.app.After, other.app.Name):
				s.app.After = append(s.app.After, other.app.Name)
			}
		}
	}
}

const hclHeader = `# Converted from units of systemd. The comments above an app say what is left to do.
# A unit names no ports: add a port, a check and a route to each app that serves.
# Unlike a unit, a copy does not ignore SIGPIPE, gains no rights by sudo or setuid programs unless it is root,
# and gets the variables of the agent in place of systemd's, such as SHELL and NOTIFY_SOCKET.
# An end by a SIGTERM from elsewhere, and a missing program of ExecCondition=, count as failures.
`

func (c *converter) result() (r Result, _ error) {
	for _, s := range c.services {
		r.Apps = append(r.Apps, s.app)
	}
	if err := (intent.Intents{Apps: r.Apps}).Validate(); err != nil {
		return Result{}, fmt.Errorf("the apps would be invalid: %w", err)
	}

	out := bytes.NewBufferString(hclHeader)
	for _, s := range c.services {
		s.addClosingNotes()
		text, err := hcl.Print(intent.Intents{Apps: []intent.App{s.app}})
		if err != nil {
			return Result{}, fmt.Errorf("%s: %w", quote(s.name), err)
		}

		out.WriteString("\n" + textfile.Comment(strings.TrimSuffix(s.name+": "+s.description, ": ")))
		for _, n := range s.notes {
			out.WriteString(textfile.Comment(n.withoutUnit()))
		}
		out.Write(text)
		r.Notes = append(r.Notes, s.notes...)
	}

	if out.Len() > intent.MaxSpec {
		return Result{}, fmt.Errorf("the apps would have more than %s; convert fewer units at once", bytesize.Binary(intent.MaxSpec))
	}
	r.HCL = out.Bytes()
	return r, nil
}

// secretName returns the name of the secret for a variable. Services that have the same value share it.
func (c *converter) secretName(s *service, variable, value string) string {
	name := toName(c.commonPrefix() + "-" + variable)
	if had, taken := c.secrets[name]; taken && had != value {
		name = toName(s.app.Name + "-" + variable)
	}
	for n := 2; ; n++ {
		if had, taken := c.secrets[name]; !taken || had == value {
			c.secrets[name] = value
			return name
		}
		name = fmt.Sprintf("%s-%d", toName(variable), n)
	}
}

// commonPrefix returns the first word that the names of all apps share, or else the name of the first app.
func (c *converter) commonPrefix() string {
	first := c.services[0].app.Name
	word, _, _ := strings.Cut(first, "-")
	if len(c.services) == 1 || slices.ContainsFunc(c.services, func(s *service) bool { return !strings.HasPrefix(s.app.Name+"-", word+"-") }) {
		return first
	}
	return word
}

var notInNames = lazyregexp.New(`[^a-z0-9]+`)

// AppName returns the name of the app that a unit becomes.
func AppName(unit string) string { return toName(strings.TrimSuffix(unit, path.Ext(unit))) }

func toName(s string) string {
	name := strings.Trim(notInNames().ReplaceAllString(strings.ToLower(s), "-"), "-")
	return strings.TrimRight(name[:min(len(name), syntax.MaxName)], "-")
}

func quote(s string) string { return textfile.QuoteArgForMessage(s) }
