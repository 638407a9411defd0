package model

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// lookup returns the value of a variable, and reports whether it is set.
type lookup func(name string) ([]TextSegment, bool)

// orElse returns a lookup that tries l and then next.
func (l lookup) orElse(next lookup) lookup {
	return func(name string) ([]TextSegment, bool) {
		if value, ok := l(name); ok {
			return value, true
		}
		return next(name)
	}
}

// lookupIn returns a lookup that finds variables in nodes. A null node counts as not set.
func lookupIn(nodes map[string]*Node) lookup {
	return func(name string) ([]TextSegment, bool) {
		if n := nodes[name]; n != nil && n.Scalar {
			return n.parts(), true
		}
		return nil, false
	}
}

// text returns the value of a variable, or "".
func (l lookup) text(name string) string {
	value, _ := l(name)
	return joinSegments(Pos{}, value).Text
}

// interpolateVariables fills the variables into the values of a tree. Keys stay as they are.
func (r *projectReader) interpolateVariables(n *Node, vars lookup) {
	if strings.Contains(n.Text, "$") {
		filled := joinSegments(n.Pos, interpolator{projectReader: r, pos: n.Pos, vars: vars}.expand(n.Text, 0))
		n.Text, n.Parts = filled.Text, filled.Parts
	}
	for _, e := range n.All() {
		r.interpolateVariables(e, vars)
	}
}

// interpolator fills the variables into one value.
type interpolator struct {
	*projectReader
	pos       Pos
	vars      lookup
	inEnvFile bool // the value is in an env file, so no message may quote it
}

// expand replaces $NAME, ${NAME} with its modifiers, and $$.
func (i interpolator) expand(s string, depth int) []TextSegment {
	var out []TextSegment
	var plain strings.Builder
	for s != "" && i.err == nil {
		head, rest, found := strings.Cut(s, "$")
		var value []TextSegment
		if s = rest; found {
			value, s = i.substitute(rest, depth)
		}
		plain.WriteString(head)
		for _, p := range value {
			if p.Variable == "" {
				i.countAgainstSizeLimits(i.pos, 0, len(p.Text))
				plain.WriteString(p.Text)
			} else if p.Text != "" && i.countAgainstSizeLimits(i.pos, 1, len(p.Text)) {
				out = append(out, TextSegment{Text: plain.String()}, p)
				plain.Reset()
			}
		}
	}
	return append(out, TextSegment{Text: plain.String()})
}

var (
	variableName    = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*`)
	nameAndModifier = lazyregexp.New(`^([A-Za-z_][A-Za-z0-9_]*)(?:$|(:?)([-+?]))`)
)

// substitute reads the expression that follows a $, and returns its value and the rest of s.
func (i interpolator) substitute(s string, depth int) (value []TextSegment, rest string) {
	expression := variableName().FindString(s)
	switch {
	case expression != "":
		rest = s[len(expression):]
	case !strings.HasPrefix(s, "{"):
		return []TextSegment{{Text: "$"}}, strings.TrimPrefix(s, "$")
	default:
		if end := closingBrace(s); end > 0 {
			expression, rest = s[1:end], s[end+1:]
		}
	}

	m := nameAndModifier().FindStringSubmatch(expression)
	if m == nil || depth > maxDepth {
		i.fail(i.pos, "a ${…} is invalid; write ${NAME} or ${NAME:-DEFAULT}, or $$ for a dollar sign")
		return nil, ""
	}

	name, colon, modifier, word := m[1], m[2], m[3], expression[len(m[0]):]
	value, set := i.vars(name)
	if !set && modifier != "+" {
		i.unset[name], i.blanks[i.pos] = true, i.blanks[i.pos] || word == ""
	}
	set = set && (colon == "" || joinSegments(i.pos, value).Text != "")

	switch {
	case modifier == "+" && set, modifier == "-" && !set:
		return i.expand(word, depth+1), rest
	case set, modifier == "+":
	case modifier == "" && i.inEnvFile:
		// The warning omits the variable's name, which may really be the part of a password after a dollar sign.
		i.warn(i.pos, "a variable in line %d is not set and counts as empty; set it, or put a value with a dollar sign in single quotes", i.pos.Line)
	case modifier == "":
		i.warn(i.pos, "%s is not set and counts as empty; set it in .env or in the environment", clip.Quoted(name))
	case word == "" || i.inEnvFile:
		i.fail(i.pos, "%s is required; set it in .env or in the environment", clip.Quoted(name))
	default:
		i.fail(i.pos, "%s is required (%s); set it in .env or in the environment", clip.Quoted(name), clip.Quoted(word))
	}
	return value, rest
}

// closingBrace returns the index of the brace that closes s[0]. If the braces do not pair up, it returns the index of
// the last closing brace, or -1.
func closingBrace(s string) int {
	open := 0
	for i := range len(s) {
		switch s[i] {
		case '{':
			open++
		case '}':
			if open--; open == 0 {
				return i
			}
		}
	}
	return strings.LastIndexByte(s, '}')
}
