package model

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// assignment is an entry of an env file.
type assignment struct {
	Pos
	name, text string
	inherited  bool // the line has only a name, so the value comes from the environment
	literal    bool // text is not interpolated
}

var (
	// envEntry matches a blank line, a comment, or a name with an optional value. The groups are the
	// name, the separator, and the value in single quotes, in double quotes or bare.
	envEntry = lazyregexp.New(`^[\s\p{Z}]*(?:#.*|$|(?:export[ \t]+)?([\pL\pN_.\[\]-]+)[ \t\xa0]*(?:\n|$|([=:])[ \t\xa0]*` +
		`(?:('(?:\\(?s:.)|[^'\\])*')|("(?:\\(?s:.)|[^"\\])*")|([^'"\n \t\xa0].*)|\n|$)))`)
	envEscape = lazyregexp.New(`\\(?:0[0-7]{3}|(?s:.))`)
)

// parseEnv reads the format of Compose's env files. A message never quotes the file, which may hold secrets.
func (r *projectReader) parseEnv(file, text string) []assignment {
	var list []assignment
	for line := 1; text != ""; {
		blank := len(text) - len(strings.TrimLeftFunc(text, unicode.IsSpace))
		a := assignment{Pos: Pos{file, line + strings.Count(text[:blank], "\n")}}
		m := envEntry().FindStringSubmatch(text)
		if m == nil {
			r.fail(a.Pos, "the line is invalid; write NAME=VALUE, and close every quote")
			return nil
		}

		text, line = text[len(m[0]):], line+strings.Count(m[0], "\n")
		a.name, a.inherited = m[1], m[2] == ""
		switch single, double, bare := m[3], m[4], m[5]; {
		case a.name == "":
			continue
		case single != "":
			a.text, a.literal = strings.NewReplacer(`\\`, `\\`, `\'`, `'`).Replace(single[1:len(single)-1]), true
		case double != "":
			a.text = envEscape().ReplaceAllStringFunc(double[1:len(double)-1], unescape)
		default:
			bare, _, _ = strings.Cut(bare, " #")
			a.text = strings.TrimRightFunc(bare, unicode.IsSpace)
		}
		list = append(list, a)
	}
	return list
}

// unescape returns the text for a backslash sequence in double quotes.
func unescape(sequence string) string {
	if sequence == `\$` {
		return "$$"
	}
	sequence = strings.Replace(sequence, `\0`, `\`, 1)
	if r, _, _, err := strconv.UnquoteChar(sequence, '"'); err == nil {
		return string(r)
	}
	return sequence
}

// parseRawEnv reads the format of docker run --env-file, which has no quotes and no variables.
func (r *projectReader) parseRawEnv(file, text string) []assignment {
	var list []assignment
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimLeftFunc(line, unicode.IsSpace); line == "" || line[0] == '#' {
			continue
		}
		name, value, has := strings.Cut(line, "=")
		if name == "" || strings.ContainsAny(name, " \t") {
			r.fail(Pos{file, i + 1}, "the line is invalid; write NAME=VALUE without a space in the name")
		}
		list = append(list, assignment{Pos: Pos{file, i + 1}, name: name, text: value, inherited: !has, literal: true})
	}
	return list
}

// envFile is a reference to an env file.
type envFile struct {
	pos           Pos
	path          string
	optional, raw bool
}

// evalEnvFiles evaluates env files in order, and returns their variables as entries. Where a line refers to a variable, the
// given lookup takes precedence over earlier lines.
func (l *loader) evalEnvFiles(files []envFile, outer lookup) []*Node {
	var entries []*Node
	earlier := map[string]*Node{}
	vars := outer.orElse(lookupIn(earlier))
	for _, f := range files {
		for _, a := range l.parseEnvFile(f) {
			if !l.countAgainstSizeLimits(a.Pos, 1, len(a.name)+len(a.text)) {
				return nil
			}

			value, set := []TextSegment{{Text: a.text}}, true
			if a.inherited {
				value, set = outer(a.name)
			} else if !a.literal {
				value = interpolator{projectReader: &l.projectReader, pos: a.Pos, vars: vars, inEnvFile: true}.expand(a.text, 0)
			}
			if !set {
				continue
			}

			// Any text in an env file may be a secret. Tag it with the variable's name, so that error messages print ${NAME}
			// instead.
			value = slices.DeleteFunc(slices.Clone(value), func(p TextSegment) bool { return p.Text == "" })
			for i, p := range value {
				if p.Variable == "" {
					value[i] = TextSegment{Text: p.Text, Variable: a.name, File: a.File, Piece: len(value) > 1}
				}
			}
			n := joinSegments(a.Pos, value)
			l.countAgainstSizeLimits(a.Pos, len(value)/2, len(n.Text))
			n.Key, earlier[a.name], entries = a.name, n, append(entries, n)
		}
	}
	return deduplicate(entries, keyOf)
}

// parseEnvFile returns the assignments of an env file, and caches them.
func (l *loader) parseEnvFile(f envFile) []assignment {
	key := f
	key.pos = Pos{}
	list, known := l.envFiles[key]
	if !known {
		if text, _ := l.readFile(f.pos, f.path, f.optional); f.raw {
			list = l.parseRawEnv(f.path, text)
		} else {
			list = l.parseEnv(f.path, text)
		}
		l.envFiles[key] = list
	}
	return list
}
