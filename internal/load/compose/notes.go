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
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// maxFindings is the number of warnings and errors after which the conversion gives up. maxCauses is the number of them that an
// Error prints.
const (
	maxFindings = 3000
	maxCauses   = 20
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
	// Keys lists the unsupported Compose keys that block the conversion. Adding them to Options.Accept lets it proceed
	// without them. The list is empty if there is also an error that cannot be overridden.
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
		if !shellSafeKeys().MatchString(keys) {
			keys = AcceptAll
		}
		lines = append(lines, "to run the project with these differences, add --accept "+keys)
	}
	return strings.Join(lines, "\n")
}

// shellSafeKeys matches a list of keys that needs no quoting in a shell.
var shellSafeKeys = lazyregexp.New(`^[\w./][\w./,-]{0,200}$`)

func refuse(pos model.Pos, format string, args ...any) error {
	return &Error{Causes: []Note{{Pos: pos, Text: textfile.Escaped(fmt.Sprintf(format, args...))}}}
}

// finding is a warning or an error from the conversion. It adds to the message whether the problem blocks the apply.
type finding struct {
	Note
	key   string // if set, an unsupported Compose key that the user must confirm with --accept
	fatal bool   // the app cannot run
}

// report collects the findings of a conversion.
type report struct {
	findings    []finding
	ignoredKeys map[string]bool    // the keys that are left out without a consequence
	secretLines map[model.Pos]bool // the lines with a value that looks like a secret
}

func (r *report) hasTooManyFindings() bool { return len(r.findings) > maxFindings }

var quotedString = lazyregexp.New(`"(?:[^"\\]|\\.)*"`)

// addFinding records a warning or an error. If its source line contains a password, all double-quoted text in the arguments
// is masked. Callers must therefore quote any value from the Compose file.
func (r *report) addFinding(f finding, format string, args ...any) {
	for i, arg := range args {
		if text, ok := arg.(string); ok && r.secretLines[f.Pos] {
			args[i] = quotedString().ReplaceAllString(text, `"…"`)
		}
	}
	if f.Text = textfile.Escaped(fmt.Sprintf(format, args...)); !r.hasTooManyFindings() {
		r.findings = append(r.findings, f)
	}
}

// note records a finding that only informs the user.
func (s *service) note(pos model.Pos, format string, args ...any) {
	s.project.addFinding(finding{Note: Note{Pos: pos, App: s.app.Name}}, format, args...)
}

// reportDifference records a key that affects the behaviour and cannot be honoured. The user has to accept it.
func (s *service) reportDifference(pos model.Pos, key, format string, args ...any) {
	s.project.addFinding(finding{Note: Note{Pos: pos, App: s.app.Name}, key: key}, format, args...)
}

// reportFatal records a finding that keeps the app from running, such as a missing image. The user cannot accept it.
func (s *service) reportFatal(pos model.Pos, format string, args ...any) {
	s.project.addFinding(finding{Note: Note{Pos: pos, App: s.app.Name}, fatal: true}, format, args...)
}

// noteIgnored records a key that is left out without a consequence.
func (s *service) noteIgnored(key string) { put(&s.project.ignoredKeys, key, true) }

// refusalError returns an *Error if there are fatal problems, or unsupported keys that the user has not accepted. It returns
// nil when the conversion only prints HCL: the problems then appear as comments, for the user to fix before applying.
func (p *project) refusalError() error {
	var e Error
	fatal := false
	for _, f := range p.sortedFindings() {
		if p.Direct && (f.fatal || f.key != "" && !p.accepts(f.key)) {
			if p.secretLines[f.Pos] {
				f.key = AcceptAll // hide the key, which may be a path that contains the password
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

// locateProblems converts an error from validating all apps together to an *Error, with each problem at the line of its
// service.
func (p *project) locateProblems(err error) error {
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

// sortedFindings returns first the findings of the project, then those of each app, sorted by line and without duplicates.
func (p *project) sortedFindings() []finding {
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
	if len(p.ignoredKeys) > 0 {
		list = append(list, Note{Text: "these keys have no effect: " + strings.Join(slices.Sorted(maps.Keys(p.ignoredKeys)), ", ")})
	}
	for _, f := range p.sortedFindings() {
		list = append(list, f.Note)
	}
	return list
}

// firstReason returns the reason of the first problem in a validation error, or else the text of err.
func firstReason(err error) string {
	if invalid, ok := errors.AsType[*intent.ValidationError](err); ok {
		return invalid.Problems[0].Why
	}
	return err.Error()
}

func quote(s string) string { return strconv.Quote(clip.Quoted(s)) }
