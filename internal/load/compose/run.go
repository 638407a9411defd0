package compose

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// readCommandAndEnv converts the command and the environment.
func readCommandAndEnv(s *service) {
	readCommand(s)
	readEnvironment(s)
	if s.project.HostNetwork {
		pointChecksAtLocalhost(s)
	}
}

// clearsImageDefault reports whether n is [] or [""], which clear the image's entrypoint or command. null does not.
func clearsImageDefault(n *model.Node) bool {
	list := n.All()
	return n != nil && !n.Null && (len(list) == 0 || len(list) == 1 && strings.TrimSpace(list[0].Text) == "")
}

// readCommand converts entrypoint to run.command, and command to run.args.
func readCommand(s *service) {
	entrypointNode, commandNode := s.source.Get("entrypoint"), s.source.Get("command")
	command, args := commandWords(s, entrypointNode), commandWords(s, commandNode)
	switch {
	case clearsImageDefault(entrypointNode) && len(args) > 0:
		command, args = args, nil
	case clearsImageDefault(entrypointNode):
		s.reportDifference(entrypointNode.Pos, entrypointNode.Key, "the empty entrypoint cannot be honoured: name the program in entrypoint or command")
	case clearsImageDefault(commandNode) && len(command) == 0:
		s.note(commandNode.Pos, "the empty command is left out: the image's CMD applies, as under Docker")
	}

	if len(command)+len(args) == 0 {
		return
	}
	if err := s.updateAppIfValid(func(a *intent.App) { a.Run.Command, a.Run.Args = command, args }); err != nil {
		s.app.Run.Command = []string{Blank} // without a command, the image's default would run, which is another program
		s.reportFatal(cmp.Or(entrypointNode, commandNode).Pos, "the command cannot be used: %s", firstReason(err))
	}
}

// commandWords converts entrypoint or command to an argv.
func commandWords(s *service, n *model.Node) []string {
	if clearsImageDefault(n) {
		return nil
	}
	argv := s.convertWords(n.All())
	if slices.ContainsFunc(argv, func(w string) bool { return slices.Contains([]string{"&&", "||", "|", ">", ">>", "<"}, w) }) {
		s.note(n.Pos, `%s has shell operators, but no shell: write ["sh", "-c", "…"]`, n.Key)
	}
	if s.project.HostNetwork {
		rewriteAddressesInCommand(s, n, argv)
	}
	return argv
}

func (s *service) convertWords(list []*model.Node) (argv []string) {
	for _, n := range list {
		argv = append(argv, s.textWithSecrets(n))
	}
	return argv
}

// readEnvironment converts environment, into which package model has already merged env_file.
func readEnvironment(s *service) {
	list := s.source.Get("environment")
	if len(list.All()) > intent.MaxEnv {
		s.reportFatal(list.Pos, "the environment has %d variables; at most %d are allowed", len(list.All()), intent.MaxEnv)
		return
	}

	env, places := map[string]string{}, map[string]model.Pos{}
	for _, n := range list.All() {
		if !n.Scalar { // skip a pass-through variable that is not set in the user's environment
			continue
		}
		text := s.textWithSecrets(n)
		alone := intent.App{Name: "a", Run: intent.Run{Image: blankImage, Env: map[string]string{n.Key: intent.Literal(n.Text)}}}
		if err := alone.Validate(); err != nil {
			s.reportDifference(n.Pos, "environment."+n.Key, "variable %s cannot be set: %s", clip.Quoted(n.Key), firstReason(err))
			continue
		}
		env[n.Key], places[n.Key] = text, n.Pos
	}

	if len(env) == 0 {
		return
	}
	if s.project.HostNetwork {
		rewriteAddressesInEnv(s, env, places)
	}
	if err := s.updateAppIfValid(func(a *intent.App) { a.Run.Env = env }); err != nil {
		s.reportFatal(list.Pos, "the environment cannot be used: %s", firstReason(err))
	}
}
