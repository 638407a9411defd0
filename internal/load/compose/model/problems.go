package model

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// MaxFile is the size limit of a Compose file and of an env file, in bytes.
const MaxFile = intent.MaxSpec

// Bounds on a project after its aliases, variables, ranges and extends are expanded.
const (
	maxNodes    = 100_000
	maxExpanded = 4 << 20 // total bytes of text after expansion
	maxDepth    = 32
	maxFiles    = 400
	maxWarnings = 200
)

// projectReader collects the error, the warnings and the size of one Load. Only the first error is kept, and the later steps
// then do nothing.
type projectReader struct {
	err          *Problem
	warnings     []Problem
	warned       map[string]bool
	nodes, bytes int
	unset        map[string]bool // the variables that the files use, and nothing sets
	blanks       map[Pos]bool    // see Project.Blanks
}

func (r *projectReader) fail(pos Pos, format string, args ...any) {
	if r.err == nil {
		r.err = &Problem{Pos: pos, Text: textfile.Escaped(fmt.Sprintf(format, args...))}
	}
}

// warn adds a warning, unless an earlier one has the same text.
func (r *projectReader) warn(pos Pos, format string, args ...any) {
	text := textfile.Escaped(fmt.Sprintf(format, args...))
	if !r.warned[text] && len(r.warnings) < maxWarnings {
		r.warned[text] = true
		r.warnings = append(r.warnings, Problem{Pos: pos, Text: text})
	}
}

// countAgainstSizeLimits counts nodes and bytes against the size limits of the project, and reports whether loading may go on.
func (r *projectReader) countAgainstSizeLimits(pos Pos, nodes, bytes int) bool {
	r.nodes, r.bytes = r.nodes+nodes, r.bytes+bytes
	if r.nodes > maxNodes || r.bytes > maxExpanded {
		r.fail(pos, "the project is too large with its aliases, variables and port ranges expanded; use fewer of them, or split it")
	}
	return r.err == nil
}

// textWithVariablesMasked returns the text of n with ${NAME} in place of the value of each variable.
func (n *Node) textWithVariablesMasked() string {
	var out strings.Builder
	for _, p := range n.parts() {
		if p.Variable == "" {
			out.WriteString(p.Text)
		} else {
			out.WriteString("${" + p.Variable + "}")
		}
	}
	return clip.Quoted(out.String())
}

func (n *Node) quoted() string { return strconv.Quote(n.textWithVariablesMasked()) }

// displayKey returns the key of n for a message, with the values of variables masked.
func (n *Node) displayKey() string { return clip.Quoted(cmp.Or(n.maskedKey, n.Key)) }
