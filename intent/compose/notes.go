package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// maxNotes bounds the work on a project that consists of mistakes, and maxCauses the lines of a refusal.
const (
	maxNotes  = 3000
	maxCauses = 20
)

// Note reports a part of the project that was left out or needs the user's attention.
type Note struct {
	model.Pos
	App  string // empty for a note about the whole project
	Text string // one line of printable text
}

// String returns the note as FILE:LINE: APP: TEXT, without the parts that it lacks.
func (n Note) String() string {
	if n.App != "" {
		n.Text = n.App + ": " + n.Text
	}
	return textfile.Escaped((&model.Problem{Pos: n.Pos, Text: n.Text}).Error())
}

// Error lists the causes for which a project is refused.
type Error struct {
	Causes []Note
	// Keys would remove all causes as Options.Accept. It is empty if a cause cannot be accepted.
	Keys []string
}

func (e *Error) Error() string {
	var lines []string
	for _, n := range e.Causes[:min(len(e.Causes), maxCauses)] {
		lines = append(lines, n.String())
	}
	if more := len(e.Causes) - maxCauses; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	if len(e.Keys) > 0 {
		keys := strings.Join(e.Keys, ",")
		if !plainKeys().MatchString(keys) {
			keys = AcceptAll
		}
		lines = append(lines, "to run the project with these differences, add --accept "+keys)
	}
	return strings.Join(lines, "\n")
}

// plainKeys matches a list that a shell passes on as it is.
var plainKeys = pattern(`^[\w./][\w./,-]{0,200}$`)

func refuse(at model.Pos, format string, args ...any) error {
	return &Error{Causes: []Note{{Pos: at, Text: textfile.Escaped(fmt.Sprintf(format, args...))}}}
}

// finding is a note with its consequence.
type finding struct {
	Note
	key   string // the behaviour differs, so the user has to accept this key
	fatal bool   // the app cannot run
}

// report collects the findings of a conversion.
type report struct {
	findings []finding
	harmless map[string]bool    // the keys that are left out without a consequence
	secret   map[model.Pos]bool // the lines with a value that looks like a secret
}

func (r *report) full() bool { return len(r.findings) > maxNotes }

var quoted = pattern(`"(?:[^"\\]|\\.)*"`)

// add records a finding. Callers quote the user's values, so that add can hide those of a line that
// has a secret.
func (r *report) add(f finding, format string, args ...any) {
	for i, arg := range args {
		if text, ok := arg.(string); ok && r.secret[f.Pos] {
			args[i] = quoted().ReplaceAllString(text, `"…"`)
		}
	}
	if f.Text = textfile.Escaped(fmt.Sprintf(format, args...)); !r.full() {
		r.findings = append(r.findings, f)
	}
}

// note reports something that needs no decision.
func (s *service) note(at model.Pos, format string, args ...any) {
	s.project.add(finding{Note: Note{Pos: at, App: s.app.Name}}, format, args...)
}

// differ reports a key that changes the behaviour and cannot be honoured.
func (s *service) differ(at model.Pos, key, format string, args ...any) {
	s.project.add(finding{Note: Note{Pos: at, App: s.app.Name}, key: key}, format, args...)
}

// lack reports a value that the app cannot do without.
func (s *service) lack(at model.Pos, format string, args ...any) {
	s.project.add(finding{Note: Note{Pos: at, App: s.app.Name}, fatal: true}, format, args...)
}

// ignore records a key that is left out without a consequence.
func (s *service) ignore(key string) { put(&s.project.harmless, key, true) }

// refusal returns the findings that refuse apps which nobody edits, or nil.
func (p *project) refusal() error {
	var e Error
	fatal := false
	for _, f := range p.sorted() {
		if p.Direct && (f.fatal || f.key != "" && !p.accepts(f.key)) {
			if p.secret[f.Pos] {
				f.key = AcceptAll // the key may be a path with the password
			}
			e.Causes, e.Keys, fatal = append(e.Causes, f.Note), append(e.Keys, f.key), fatal || f.fatal
		}
	}
	if len(e.Causes) == 0 {
		return nil
	}
	slices.Sort(e.Keys)
	if e.Keys = slices.Compact(e.Keys); fatal {
		e.Keys = nil
	}
	return &e
}

// invalid returns the problems between the apps, each at the line of its service.
func (p *project) invalid(err error) error {
	problems, ok := errors.AsType[*intent.ValidationError](err)
	if !ok {
		return refuse(model.Pos{}, "%v", err)
	}
	var e Error
	for _, problem := range problems.Problems {
		n := Note{Text: textfile.Escaped(problem.String())}
		for _, s := range p.services {
			if rest, ok := strings.CutPrefix(n.Text, "app."+s.app.Name+"."); ok {
				n = Note{s.source.Pos, s.app.Name, rest}
			}
		}
		e.Causes = append(e.Causes, n)
	}
	return &e
}

// sorted returns the findings of the project, then those of each app; by line, and each once.
func (p *project) sorted() []finding {
	rank := map[string]int{}
	for i, s := range p.services {
		rank[s.app.Name] = i + 1
	}
	slices.SortStableFunc(p.findings, func(a, b finding) int {
		return cmp.Or(rank[a.App]-rank[b.App], cmp.Compare(a.File, b.File), a.Line-b.Line)
	})
	p.findings = slices.Compact(p.findings)
	return p.findings
}

func (p *project) notes() (list []Note) {
	if len(p.harmless) > 0 {
		list = append(list, Note{Text: "these keys have no effect: " + strings.Join(slices.Sorted(maps.Keys(p.harmless)), ", ")})
	}
	for _, f := range p.sorted() {
		list = append(list, f.Note)
	}
	return list
}

// reason returns the first problem in a validation error.
func reason(err error) string {
	if invalid, ok := errors.AsType[*intent.ValidationError](err); ok {
		return invalid.Problems[0].Why
	}
	return err.Error()
}

func quote(s string) string { return strconv.Quote(clip.Quoted(s)) }
