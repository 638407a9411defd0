package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// readRun converts the command and the environment, which may name other services.
func readRun(s *service) {
	noteProgram(s)
	readCommand(s)
	readEnvironment(s)
	linkCheck(s)
}

// noteProgram says how the program gets onto the hosts.
func noteProgram(s *service) {
	if n := s.source.get("build"); !n.empty() {
		s.note(n.line, "build is left out: %s. Build the program yourself, and ship its directory with run.artifact", noImages)
	} else if n := s.source.get("image"); !n.empty() {
		s.note(n.line, "image %s is left out: %s. Install the program on the hosts, or ship it with run.artifact", quote(n.text), noImages)
	}
}

// readCommand joins entrypoint and command. The image has the parts that the file omits, so the
// command is complete only if the file has an entrypoint.
func readCommand(s *service) {
	first, second := s.source.get("entrypoint"), s.source.get("command")
	entrypoint, lacksFirst := words(s, first)
	command, lacksSecond := words(s, second)
	argv, lacks := append(entrypoint, command...), cmp.Or(lacksFirst, lacksSecond)
	if len(argv) == 0 && lacks == "" {
		s.note(s.source.line, "only the image has the command: replace %s by the program and its arguments, so that it stays in the foreground", Blank)
		return
	}
	line := cmp.Or(second, first).line
	for i, word := range argv {
		if i > 0 {
			argv[i] = linkText(s, line, "command", word)
		}
	}
	switch {
	case lacks != "":
		s.note(line, "command is incomplete: %s. The first %s keeps it from running", lacks, Blank)
		argv = slices.Insert(argv, 0, Blank)
	case argv[0] == "" || strings.HasPrefix(argv[0], "-"):
		s.note(line, "command has only arguments: replace %s by the program", Blank)
		argv = slices.Insert(argv, 0, Blank)
	case first.empty():
		s.note(line, "if the image has an ENTRYPOINT, put its program before %s", quote(argv[0]))
	}
	argv[0] = program(s, line, argv[0])
	if slices.ContainsFunc(argv, func(w string) bool { return slices.Contains([]string{"&&", "||", "|", ">", ">>", "<"}, w) }) {
		s.note(line, `command has shell operators, but no shell: write ["sh", "-c", "…"]`)
	}
	s.try(line, "command", func(a *intent.App) { a.Run.Command = argv })
}

// program resolves a path that is relative to the working directory in the image.
func program(s *service, line int, name string) string {
	switch {
	case path.IsAbs(name) || !strings.Contains(name, "/"):
		return name
	case s.app.Run.Dir != "":
		return path.Join(s.app.Run.Dir, name)
	}
	s.note(line, "%s is a path in the image: replace /%s by its directory on the hosts, or by . with run.artifact", quote(name), Blank)
	return "/" + Blank + "/" + strings.TrimPrefix(name, "./")
}

// words returns a command in list or string form, and why it is incomplete, if it is.
func words(s *service, n *node) (argv []string, lacks string) {
	for _, item := range n.list() {
		v := s.project.vars.expand(item.text, nil, 0)
		if !item.scalar {
			v = lacking("want a string or a list of strings")
		}
		argv, lacks = append(argv, v.text), cmp.Or(lacks, v.lacks)
	}
	if n != nil && n.scalar {
		var closed bool
		if argv, closed = split(argv[0]); !closed {
			return nil, "a quote is not closed"
		}
	}
	for i := range argv {
		argv[i] = intent.Literal(argv[i])
	}
	return argv, lacks
}

// split divides a line into words by the quoting rules of a shell. Like Compose, it runs no shell.
func split(line string) (argv []string, closed bool) {
	var word strings.Builder
	var quote rune
	begun, escaped := false, false
	for _, r := range line + " " {
		switch {
		case escaped:
			word.WriteRune(r)
			escaped = false
		case r == '\\' && quote != '\'':
			escaped, begun = true, true
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote, begun = r, true
		case quote != 0 || !strings.ContainsRune(" \t\r\n", r):
			word.WriteRune(r)
			begun = true
		case begun:
			argv, begun = append(argv, word.String()), false
			word.Reset()
		}
	}
	return argv, !begun
}

// variable is an entry of the environment of a service.
type variable struct {
	value
	line int
}

// readEnvironment converts env_file, and environment, which overrides it.
func readEnvironment(s *service) {
	env := map[string]variable{}
	for _, n := range s.source.get("env_file").list() {
		readEnvFile(s, n, env)
	}
	if n := s.source.get("environment"); n != nil {
		for _, e := range n.entries {
			readVariable(s, e, env)
		}
		if len(n.entries) == 0 {
			for _, item := range n.list() {
				name, text, assigned := strings.Cut(item.text, "=")
				if !item.scalar {
					s.note(item.line, "a variable is left out: write - NAME=VALUE, in quotes if the value has a colon")
					continue
				}
				readVariable(s, &node{line: item.line, key: name, text: text, scalar: assigned}, env)
			}
		}
	}
	kept, line := map[string]string{}, s.source.line
	for _, name := range slices.Sorted(maps.Keys(env)) {
		v := env[name]
		v.text = intent.Literal(v.text)
		if why := unusable(name, v.value, len(kept)); why != "" {
			s.note(v.line, "variable %s is left out: %s", clip(name), why)
			continue
		}
		env[name], kept[name], line = v, v.text, v.line
	}
	linkEnvironment(s, kept, env)
	s.try(line, "the environment", func(a *intent.App) { a.Run.Env = kept })
}

// readVariable adds one entry of environment. A name without a value takes it from outside.
func readVariable(s *service, n *node, env map[string]variable) {
	vars := s.project.vars
	v := vars.expand(n.text, nil, 0)
	switch {
	case n.empty():
		var set bool
		if v, set = vars.lookup(n.key, nil); !set {
			v = unset(n.key)
		}
	case !n.scalar:
		v = lacking("want a single value; put it in quotes")
	}
	if secretName().MatchString(n.key) { // lookup has judged the parts by their own names and values
		v = vars.guard(n.key, v)
	}
	env[n.key] = variable{v, n.line}
}

func readEnvFile(s *service, n *node, env map[string]variable) {
	name, ok := s.text(cmp.Or(n.get("path"), n), "env_file")
	if !ok || s.full() {
		return
	}
	if !n.get("format").empty() {
		s.note(n.line, "env_file %s is left out: only the default format is read", quote(name))
		return
	}
	name = path.Clean(name)
	file, required := s.project.vars.file(name), n.get("required")
	switch missing := errors.Is(file.err, fs.ErrNotExist); {
	case missing && required != nil && required.text == "false":
	case missing:
		s.note(n.line, "env_file %s is left out: the file does not exist", quote(name))
	case file.err != nil:
		s.note(n.line, "env_file %s is left out: %v", quote(name), file.err)
	case len(file.values) > intent.MaxEnv:
		s.note(n.line, "env_file %s is left out: an app has at most %d variables", quote(name), intent.MaxEnv)
	default:
		for key, v := range file.values {
			s.project.vars.spent += len(key) + len(v.text) + 1
			if s.project.vars.spent > maxExpanded {
				return
			}
			env[key] = variable{s.project.vars.from(clip(name), key, v), n.line}
		}
	}
}

// unusable returns why an app that has n variables cannot have this one, or "".
func unusable(name string, v value, n int) string {
	switch {
	case v.lacks != "":
		return v.lacks
	case n >= intent.MaxEnv:
		return "the app has too many variables"
	}
	alone := intent.App{Name: "a", Run: intent.Run{Command: []string{Blank}, Env: map[string]string{name: v.text}}}
	if err := alone.Validate(); err != nil {
		return reason(err)
	}
	return ""
}
