package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// maxEnvFiles is how many env files one conversion reads.
const maxEnvFiles = 200

// envFile is a parsed file of variables. An error never quotes the file, which may hold secrets.
type envFile struct {
	values map[string]value
	err    error
}

// file reads an env file once.
func (v *variables) file(path string) envFile {
	f, known := v.files[path]
	switch {
	case known:
		return f
	case v.in.ReadFile == nil:
		return envFile{err: fs.ErrNotExist}
	case len(v.files) >= maxEnvFiles:
		return envFile{err: fmt.Errorf("at most %d env files are read", maxEnvFiles)}
	}
	src, err := v.in.ReadFile(path)
	switch text := string(textfile.Decode(src)); {
	case err != nil:
		f.err = err
	case len(text) > MaxFile:
		f.err = fmt.Errorf("the file has more than %d KiB", MaxFile>>10)
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		f.err = errors.New("the file is not UTF-8; save it as UTF-8")
	default:
		f.values, f.err = v.parseEnv(text)
	}
	v.files[path] = f
	return f
}

var (
	// envEntry matches a blank line, a comment, or a name with an optional value. The groups are the
	// name, the separator, and the value in single quotes, in double quotes or bare.
	envEntry = pattern(`^[ \t]*(?:(?:export[ \t]+)?([\w.\[\]-]+)[ \t]*` +
		`(?:([=:])[ \t]*(?:('(?:\\'|[^'])*')|("(?:\\(?s:.)|[^"\\])*")|([^'"\s].*))?)?)?[ \t]*(?:#.*)?(?:\n|$)`)
	envEscapes = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t", `\"`, `"`, `\\`, `\`, `\$`, "$$")
)

// parseEnv reads the format of Compose's env files.
func (v *variables) parseEnv(text string) (map[string]value, error) {
	values := map[string]value{}
	for line := 1; text != ""; {
		m := envEntry().FindStringSubmatch(text)
		if m == nil {
			return nil, fmt.Errorf("line %d is invalid; write NAME=VALUE, and close every quote", line)
		}
		text, line = text[len(m[0]):], line+strings.Count(m[0], "\n")
		var val value
		switch name, single, double, bare := m[1], m[3], m[4], m[5]; {
		case name == "":
			continue
		case m[2] == "":
			var set bool
			if val, set = v.lookup(name, nil); !set {
				continue
			}
		case single != "":
			val.text = strings.ReplaceAll(single[1:len(single)-1], `\'`, "'")
		case double != "":
			val = v.expand(envEscapes.Replace(double[1:len(double)-1]), values, 0)
		default:
			bare, _, _ = strings.Cut(bare, " #")
			val = v.expand(strings.TrimSpace(bare), values, 0)
		}
		val.outside = true
		values[m[1]] = val
	}
	return values, nil
}
