package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// value is text after interpolation.
type value struct {
	text     string
	lacks    string // why the text is incomplete; it has Blank in that place
	outside  bool   // a part comes from the environment or from an env file
	secret   bool   // a part looks like a secret
	required bool   // it lacks a variable that the file requires by ${NAME:?}
}

// add merges the properties of a part into v.
func (v *value) add(part value) {
	if part.required && !v.required {
		v.lacks = part.lacks
	}
	v.lacks, v.outside = cmp.Or(v.lacks, part.lacks), v.outside || part.outside
	v.secret, v.required = v.secret || part.secret, v.required || part.required
}

func lacking(why string) value { return value{text: Blank, lacks: why} }

// variables interpolates as Compose does, from the environment and then from .env.
type variables struct {
	in      Input
	dotenv  map[string]value
	project string             // the default of projectVariable
	files   map[string]envFile // by path
	used    map[string]bool    // the sources that have supplied a value
	spent   int                // bytes produced so far
}

func newVariables(in Input) (*variables, error) {
	v := &variables{in: in, files: map[string]envFile{}, used: map[string]bool{}}
	file := v.file(".env")
	if file.err != nil && !errors.Is(file.err, fs.ErrNotExist) {
		return nil, refuse(0, "read .env: %v", file.err)
	}
	v.dotenv = file.values
	clear(v.used) // .env may use variables that the Compose file does not need
	return v, nil
}

func (v *variables) sources() []string { return slices.Sorted(maps.Keys(v.used)) }

// lookup returns a variable. local holds the earlier lines of the env file that is being read.
func (v *variables) lookup(name string, local map[string]value) (value, bool) {
	if v.in.LookupEnv != nil {
		if text, ok := v.in.LookupEnv(name); ok {
			return v.from("the environment", name, value{text: text, outside: true}), true
		}
	}
	if found, ok := v.dotenv[name]; ok {
		return v.from(".env", name, found), true
	}
	if name == projectVariable && v.project != "" {
		return value{text: v.project}, true
	}
	found, ok := local[name]
	return v.guard(name, found), ok
}

// from guards a value, and records its source if the value is usable.
func (v *variables) from(source, name string, val value) value {
	if val = v.guard(name, val); val.lacks == "" {
		v.used[source] = true
	}
	return val
}

var (
	secretName  = pattern(`(?i)PASS|SECRET|TOKEN|CREDENTIAL|PRIVATE|SALT|WEBHOOK|_PWD|(KEYS?|AUTH|PW|DSN)(_|$)`)
	secretValue = pattern(`(?i)://[^/@\s]*:[^@\s]+@|(password|pwd|token|secret|key)=|PRIVATE KEY`)
)

// guard marks a value that looks like a secret, and withholds it if it comes from outside of the
// Compose file. People keep such values out of the files that they share, and the HCL is such a file.
func (v *variables) guard(name string, val value) value {
	if val.text == "" || val.lacks != "" {
		return val
	}
	if secretName().MatchString(name) && !strings.HasSuffix(name, "_FILE") || secretValue().MatchString(val.text) {
		if val.outside && !v.in.Secrets && !v.in.Direct {
			return lacking(clip(name) + " looks like a secret; --secrets prints it")
		}
		val.secret = true
	}
	return val
}

// expand replaces $NAME, ${NAME} with its modifiers, and $$.
func (v *variables) expand(s string, local map[string]value, depth int) value {
	var out value
	var text strings.Builder
	for s != "" {
		head, rest, found := strings.Cut(s, "$")
		part := value{}
		if s = rest; found {
			part, s = v.substitute(rest, local, depth)
		}
		if v.spent += len(head) + len(part.text); v.spent > maxExpanded {
			return lacking("it is too long")
		}
		text.WriteString(head + part.text)
		out.add(part)
	}
	out.text = text.String()
	return out
}

var (
	variableName = pattern(`^[A-Za-z_][A-Za-z0-9_]*`)
	modified     = pattern(`^([A-Za-z_][A-Za-z0-9_]*)(?:$|(:?)([-+?]))`)
)

// substitute reads the expression that follows a $, and returns its value and the rest of s.
func (v *variables) substitute(s string, local map[string]value, depth int) (value, string) {
	expression, rest := variableName().FindString(s), ""
	switch {
	case expression != "":
		rest = s[len(expression):]
	case !strings.HasPrefix(s, "{"):
		return value{text: "$"}, strings.TrimPrefix(s, "$")
	default:
		end := closingBrace(s)
		if end < 0 {
			return lacking("a ${ has no closing }"), ""
		}
		expression, rest = s[1:end], s[end+1:]
	}
	m := modified().FindStringSubmatch(expression)
	if m == nil || depth > maxDepth {
		return lacking("a ${…} is invalid; write ${NAME} or ${NAME:-DEFAULT}"), rest
	}
	name, colon, modifier, word := m[1], m[2], m[3], expression[len(m[0]):]
	found, set := v.lookup(name, local)
	set = set && (colon == "" || found.text != "")
	switch {
	case modifier == "+" && set, modifier == "-" && !set:
		return v.expand(word, local, depth+1), rest
	case modifier == "+":
		return value{}, rest
	case !set:
		missing := unset(name)
		missing.required = modifier == "?"
		return missing, rest
	}
	return found, rest
}

func unset(name string) value {
	return lacking(clip(name) + " is not set; set it in .env or in the environment")
}

// closingBrace returns the index of the brace that closes s[0], or -1.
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
	return -1
}
