package compose

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// readRun converts the command and the environment.
func readRun(s *service) {
	readCommand(s)
	readEnvironment(s)
	if s.project.HostNetwork {
		linkCheck(s)
	}
}

// cleared reports whether n is [] or [""], which override a value of the image. null does not.
func cleared(n *model.Node) bool {
	list := n.All()
	return n != nil && !n.Null && (len(list) == 0 || len(list) == 1 && strings.TrimSpace(list[0].Text) == "")
}

// readCommand converts entrypoint to run.command, and command to run.args.
func readCommand(s *service) {
	first, second := s.source.Get("entrypoint"), s.source.Get("command")
	command, args := commandWords(s, first), commandWords(s, second)
	switch {
	case cleared(first) && len(args) > 0:
		command, args = args, nil
	case cleared(first):
		s.differ(first.Pos, first.Key, "the empty entrypoint cannot be honoured: name the program in entrypoint or command")
	case cleared(second) && len(command) == 0:
		s.note(second.Pos, "the empty command is left out: the image's CMD applies, as under Docker")
	}
	if len(command)+len(args) == 0 {
		return
	}
	if err := s.change(func(a *intent.App) { a.Run.Command, a.Run.Args = command, args }); err != nil {
		s.app.Run.Command = []string{Blank} // the image's own command is another program
		s.lack(cmp.Or(first, second).Pos, "the command cannot be used: %s", reason(err))
	}
}

// commandWords returns entrypoint or command.
func commandWords(s *service, n *model.Node) []string {
	if cleared(n) {
		return nil
	}
	argv := s.words(n.All())
	if slices.ContainsFunc(argv, func(w string) bool { return slices.Contains([]string{"&&", "||", "|", ">", ">>", "<"}, w) }) {
		s.note(n.Pos, `%s has shell operators, but no shell: write ["sh", "-c", "…"]`, n.Key)
	}
	if s.project.HostNetwork {
		linkCommand(s, n, argv)
	}
	return argv
}

func (s *service) words(list []*model.Node) (argv []string) {
	for _, n := range list {
		argv = append(argv, s.value(n))
	}
	return argv
}

// readEnvironment converts environment, into which the reader has merged env_file.
func readEnvironment(s *service) {
	list := s.source.Get("environment")
	if len(list.All()) > intent.MaxEnv {
		s.lack(list.Pos, "the environment has %d variables; at most %d are allowed", len(list.All()), intent.MaxEnv)
		return
	}
	env, places := map[string]string{}, map[string]model.Pos{}
	for _, n := range list.All() {
		if !n.Scalar { // a name without a value, which is not set outside either
			continue
		}
		text := s.value(n)
		alone := intent.App{Name: "a", Run: intent.Run{Image: blankImage, Env: map[string]string{n.Key: intent.Literal(n.Text)}}}
		if err := alone.Validate(); err != nil {
			s.differ(n.Pos, "environment."+n.Key, "variable %s cannot be set: %s", clip.Quoted(n.Key), reason(err))
			continue
		}
		env[n.Key], places[n.Key] = text, n.Pos
	}
	if len(env) == 0 {
		return
	}
	if s.project.HostNetwork {
		linkEnvironment(s, env, places)
	}
	if err := s.change(func(a *intent.App) { a.Run.Env = env }); err != nil {
		s.lack(list.Pos, "the environment cannot be used: %s", reason(err))
	}
}
