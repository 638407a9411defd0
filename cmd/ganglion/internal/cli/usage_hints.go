package cli

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// argsHint returns advice for a command that got the wrong number of arguments, if the mistake looks like the syntax of
// another tool. Otherwise it returns "".
func argsHint(cmd *cobra.Command, words []string) string {
	command := strings.TrimPrefix(cmd.CommandPath(), "ganglion ")
	takesCopy := slices.Contains([]string{"logs", "stop", "start", "restart", "why"}, command)
	takesApp := takesCopy || slices.Contains([]string{"status", "delete", "history", "show", "endpoints"}, command)

	switch {
	case command == "hosts":
		return "ganglion hosts lists all hosts, and ganglion why HOST explains one"
	case command == "scale" && len(words) == 1 && strings.Contains(words[0], "="):
		return "use " + suggestCommand(command, "", strings.SplitN(words[0], "=", 2))
	case command == "freeze" && len(words) == 1:
		return "use ganglion freeze --for 2h for a time, or --app APP for one app"
	case len(words) < 2:
	case command == "logs" && cmd.Flags().Changed("runs"):
		return "--runs takes no value: --tail N lists N runs, and --run N prints one"
	case command == "rollback" && len(words) == 2:
		return "use " + suggestCommand(command, "", words[:1]) + " --to VERSION; " + suggestCommand("history", "", words[:1]) + " lists the versions"
	case takesApp && len(words) == 2 && slices.Contains(kubernetesKinds, words[0]):
		return "use " + suggestCommand(command, "", words)
	case takesCopy && len(words) == 2 && isNumber(words[1]):
		return "use " + suggestCommand(command, "", []string{words[0] + "/" + words[1]})
	case takesApp:
		return "run the command once for each app"
	}
	return ""
}

func isNumber(s string) bool {
	_, err := strconv.ParseUint(s, 10, 31)
	return err == nil
}

// nameHint returns advice for an invalid app name that looks like a file, names a copy, or has capitals. Otherwise it
// returns "".
func nameHint(name string) string {
	owner, number, _ := strings.Cut(name, "/")
	switch {
	case filepath.Ext(name) == ".hcl":
		return "it is a file: name an app that the file declares; ganglion status lists the apps"
	case syntax.CheckName(owner) == nil && isNumber(number):
		return "it is a copy: name its app, " + owner
	case syntax.CheckName(strings.ToLower(name)) == nil:
		return "names are in lower case: write " + strings.ToLower(name)
	}
	return ""
}

// flagAlternativeHint suggests what to type instead of an unknown flag, such as "ganglion scale" for --replicas. It returns
// "" if it has no suggestion.
func flagAlternativeHint(cmd *cobra.Command, flag string, words []string) string {
	command := cmd.Name()
	switch {
	case command == "compose" && slices.ContainsFunc(words, func(w string) bool { return slices.Contains(composeVerbs, w) }):
		return composeHint
	case slices.Contains([]string{"f", "file", "filename"}, flag) && slices.Contains([]string{"apply", "plan", "validate", "diff", "compose"}, command):
		return "use " + suggestCommand(command, "PATH", words)
	case slices.Contains([]string{"f", "y", "force"}, flag) && cmd.Flags().Lookup("yes") != nil:
		if slices.ContainsFunc(words, func(w string) bool { return filepath.Ext(w) == ".hcl" }) && command == "delete" {
			return "name the app, not its file: ganglion delete APP"
		}
		return "--yes skips the question; see " + cmd.CommandPath() + " --help"
	case command == "logs" && (flag == "previous" || flag == "p"):
		return "ganglion logs prints all starts; --runs lists the runs, and --run 2 prints the one before the latest"
	case command == "freeze" && (flag == "until" || flag == "duration" || flag == "timeout"):
		return "use ganglion freeze --for 2h"
	case flag == "earlier" && (command == "apply" || command == "plan"):
		return "the Compose form of release 0.2 is gone; write --convert in its place. The apps keep their names and volumes, and restart once"
	case flag == "earlier" && (command == "compose" || command == "convert"):
		return "the Compose form of release 0.2 is gone; leave the flag out, or print a deployed app with ganglion show APP"
	case flag == "new" && (command == "apply" || command == "plan"):
		return "leave it out; a project takes no app from outside without --convert"
	case flag == "replicas" || flag == "count":
		return "use ganglion scale APP N, or set count in the file"
	case flag == "all" && slices.Contains([]string{"stop", "start", "restart", "delete", "logs"}, command):
		return "run the command once for each app; ganglion status lists the apps"
	}
	return ""
}
