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
	readCommand(s)
	readEnvironment(s)
	linkCheck(s)
}

// readCommand converts entrypoint to run.command, and command to run.args.
func readCommand(s *service) {
	first, second := s.source.get("entrypoint"), s.source.get("command")
	var command, args []string
	if !first.cleared() {
		command = commandWords(s, first)
	}
	if !second.cleared() {
		args = commandWords(s, second)
	}
	switch {
	case first.cleared() && len(args) > 0:
		command, args = args, nil
	case first.cleared():
		s.note(first.line, "the empty entrypoint is left out: name the program in entrypoint or command")
	case second.cleared() && len(command) == 0:
		s.note(second.line, "the empty command is left out: the image's CMD applies, unless the service has an entrypoint")
	}
	if len(command)+len(args) == 0 {
		return
	}
	if slices.ContainsFunc(slices.Concat(command, args), func(w string) bool { return strings.Contains(w, Blank) }) && s.gap != nil {
		command = slices.Insert(command, 0, Blank)
	}
	line := cmp.Or(second, first).line
	s.use(line, value{secret: first != nil && s.secret[first.line]})
	if !s.try(line, "command", func(a *intent.App) { a.Run.Command, a.Run.Args = command, args }) {
		s.app.Run.Command = []string{Blank} // the image's own command is another program
		s.blame()
	}
}

// commandWords returns entrypoint or command, with references to other services.
func commandWords(s *service, n *node) []string {
	argv, whole := words(s, n)
	if whole.lacks != "" {
		s.lack(n.line, "%s is incomplete: %s", n.key, whole.lacks)
	}
	if slices.ContainsFunc(argv, func(w string) bool { return slices.Contains([]string{"&&", "||", "|", ">", ">>", "<"}, w) }) {
		s.note(n.line, `%s has shell operators, but no shell: write ["sh", "-c", "…"]`, n.key)
	}
	for i, word := range argv {
		if i > 0 {
			argv[i] = linkText(s, n.line, n.key, argv[i-1], word)
		} else if strings.ContainsAny(word, ":= ") { // a plain first word is a program or a subcommand
			argv[i] = linkText(s, n.line, n.key, "", word)
		}
	}
	return argv
}

// words returns a command in list or string form, and the properties of all its values.
func words(s *service, n *node) (argv []string, whole value) {
	for _, item := range n.list() {
		v := s.project.vars.expand(item.text, nil, 0)
		if !item.scalar {
			v = lacking("want a string or a list of strings")
		}
		v.secret = v.secret || secretValue().MatchString(v.text)
		argv = append(argv, v.text)
		whole.add(v)
		s.use(n.line, v)
	}
	if n != nil && n.scalar {
		var closed bool
		if argv, closed = split(argv[0]); !closed {
			return []string{Blank}, lacking("a quote is not closed")
		}
	}
	for i := range argv {
		argv[i] = intent.Literal(argv[i])
	}
	return argv, whole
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
		report := s.use(v.line, v.value)
		if why := unusable(name, v.value, len(kept)); why != "" {
			report(v.line, "variable %s is left out: %s", clip(name), why)
			continue
		}
		env[name], kept[name], line = v, v.text, v.line
	}
	linkEnvironment(s, kept, env)
	if !s.try(line, "the environment", func(a *intent.App) { a.Run.Env = kept }) {
		s.blame()
	}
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
	v.secret = v.secret || secretValue().MatchString(v.text)
	env[n.key] = variable{v, n.line}
}

func readEnvFile(s *service, n *node, env map[string]variable) {
	name, ok := s.text(cmp.Or(n.get("path"), n), "env_file")
	if !ok || s.full() {
		s.blame()
		return
	}
	if !n.get("format").empty() {
		s.lack(n.line, "env_file %s is not read: only the default format is read", quote(name))
		return
	}
	name = path.Clean(name)
	file, required := s.project.vars.file(name), n.get("required")
	switch missing := errors.Is(file.err, fs.ErrNotExist); {
	case missing && required != nil && required.text == "false":
	case missing:
		s.lack(n.line, "env_file %s is not read: the file does not exist", quote(name))
	case file.err != nil:
		s.lack(n.line, "env_file %s is not read: %v", quote(name), file.err)
	case len(file.values) > intent.MaxEnv:
		s.lack(n.line, "env_file %s is not read: an app has at most %d variables", quote(name), intent.MaxEnv)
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
