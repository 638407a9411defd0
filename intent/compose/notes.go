package compose

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// notes collects the notes of a file or of a service.
type notes struct {
	list   []Note
	total  *int         // of the conversion
	secret map[int]bool // the lines with a value that looks like a secret
	gap    *Note        // the first note about a value that the app cannot do without
}

func newNotes(total *int) notes { return notes{total: total, secret: map[int]bool{}} }

func (l *notes) full() bool { return *l.total > maxNotes }

var quoted = pattern(`"(?:[^"\\]|\\.)*"`)

// note adds a note. Callers quote the user's values, so that note can hide those of a line that
// has a secret.
func (l *notes) note(line int, format string, args ...any) {
	if *l.total++; l.full() {
		return
	}
	for i, arg := range args {
		if text, ok := arg.(string); ok && l.secret[line] {
			args[i] = quoted().ReplaceAllString(text, `"…"`)
		}
	}
	l.list = append(l.list, Note{Line: line, Text: textfile.Escaped(fmt.Sprintf(format, args...))})
}

// lack adds a note about a value that the app cannot do without.
func (l *notes) lack(line int, format string, args ...any) {
	l.note(line, format, args...)
	l.blame()
}

// blame makes the latest note the gap, unless there is one.
func (l *notes) blame() {
	if l.gap == nil && !l.full() {
		l.gap = new(l.list[len(l.list)-1])
	}
}

// use records that a line has the value v, and returns the function that reports its absence.
func (l *notes) use(line int, v value) (report func(line int, format string, args ...any)) {
	if v.secret {
		l.secret[line] = true
	}
	if v.required {
		return l.lack
	}
	return l.note
}

// leaveOut reports an entry of a mapping that has no equivalent. prefix is the path of the mapping.
func (l *notes) leaveOut(n *node, prefix string) {
	l.note(n.line, "%s is left out: %s", clip(prefix+n.key), cmp.Or(advice[prefix+n.key], "ganglion has no equivalent"))
}

// reason returns the first problem in a validation error.
func reason(err error) string {
	if invalid, ok := errors.AsType[*intent.ValidationError](err); ok {
		return invalid.Problems[0].Why
	}
	return err.Error()
}

// clip shortens the user's text for a note.
func clip(s string) string {
	const most = 100
	if len(s) > most {
		return strings.ToValidUTF8(s[:most], "") + "…"
	}
	return s
}

func quote(s string) string { return strconv.Quote(clip(s)) }
