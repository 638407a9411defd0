package cli

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

// foreignCommandHints maps commands of Docker, Kubernetes and Nomad to hints about their ganglion equivalents. Harmless
// synonyms such as "nodes" are not listed here, because they work as real aliases.
var foreignCommandHints = map[string]func(words []string) string{
	"up":     func(w []string) string { return suggestApplyCommand(w) + " --start" },
	"deploy": suggestApplyCommand,
	"create": suggestApplyCommand,
	"down": func(w []string) string {
		return suggestCommand("stop", "PROJECT", w) + ", or to remove it with its volumes " + suggestCommand("delete", "PROJECT", w)
	},
	"kill":      func(w []string) string { return suggestCommand("stop", "APP", w) },
	"rm":        suggestRemoveCommand,
	"destroy":   suggestRemoveCommand,
	"uninstall": suggestRemoveCommand,
	"inspect":   suggestInspectCommand,
	"describe":  suggestInspectCommand,
	"get":       suggestListCommand,
	"undo":      func(w []string) string { return suggestCommand("rollback", "APP", w) },
	"cordon":    func(w []string) string { return suggestCommand("drain", "HOST", w) + ", which also moves its copies" },
	"uncordon":  func(w []string) string { return suggestCommand("undrain", "HOST", w) },
	"runs":      func(w []string) string { return suggestCommand("logs", "APP", w) + " --runs" },
	"members":   func([]string) string { return "ganglion hosts" },
	"job":       hintBySubcommand(jobCommandHints),
	"rollout":   hintBySubcommand(jobCommandHints),
	"node":      hintBySubcommand(nodeCommandHints),
	"host":      hintBySubcommand(nodeCommandHints),
	"app":       hintBySubcommand(jobCommandHints),
	"service":   hintBySubcommand(jobCommandHints),
	"stack":     hintBySubcommand(jobCommandHints),
	"apps":      suggestStatusCommand,

	"swarm":  fixedHint("ganglion init on the first host, and the ganglion join that it prints on the others"),
	"info":   fixedHint("ganglion mesh or ganglion hosts"),
	"images": fixedHint("ganglion image list"),
	"build":  fixedHint("ganglion apply PATH with a build block in run, or docker save NAME | ganglion image push NAME"),
	"pull":   fixedHint("ganglion apply PATH, which fetches the image that run.image names"),
	"update": fixedHint("ganglion apply PATH with the changed file"),
	"edit": func(w []string) string {
		return suggestCommand("show", "APP", w) + " > app.hcl, edit the file, then ganglion apply app.hcl"
	},
	"check":  suggestValidateCommand,
	"lint":   suggestValidateCommand,
	"ssh":    suggestShellCommand,
	"attach": suggestShellCommand,
	"port-forward": func(w []string) string {
		return suggestCommand("endpoints", "APP", w[:min(1, len(w))]) + ", and connect there"
	},
}

// jobCommandHints maps the subcommands of "job" in Nomad and of "rollout" in Kubernetes to their ganglion equivalents.
var jobCommandHints = map[string]func([]string) string{
	"":         func([]string) string { return "ganglion apply PATH, or ganglion status" },
	"run":      suggestApplyCommand,
	"plan":     func(w []string) string { return suggestCommand("plan", "PATH", w) },
	"deploy":   suggestApplyCommand,
	"validate": suggestValidateCommand,
	"status":   suggestStatusCommand,
	"list":     suggestStatusCommand,
	"ls":       suggestStatusCommand,
	"ps":       suggestStatusCommand,
	"logs":     func(w []string) string { return suggestCommand("logs", "APP", w) },
	"inspect":  suggestInspectCommand,
	"history":  func(w []string) string { return suggestCommand("history", "APP", w) },
	"stop":     func(w []string) string { return suggestCommand("stop", "APP", w) },
	"restart":  func(w []string) string { return suggestCommand("restart", "APP", w) },
	"scale":    func(w []string) string { return suggestCommand("scale", "APP N", w) },
	"revert":   func(w []string) string { return suggestCommand("rollback", "APP", w[:min(1, len(w))]) },
	"undo":     func(w []string) string { return suggestCommand("rollback", "APP", w) },
}

// nodeCommandHints maps the subcommands of "node" in Nomad and Docker to their ganglion equivalents.
var nodeCommandHints = map[string]func([]string) string{
	"":       func([]string) string { return "ganglion hosts" },
	"status": func([]string) string { return "ganglion hosts" },
	"ls":     func([]string) string { return "ganglion hosts" },
	"drain":  func(w []string) string { return suggestCommand("drain", "HOST", w) },
	"rm":     func(w []string) string { return suggestCommand("remove", "HOST", w) },
}

func hintBySubcommand(words map[string]func([]string) string) func([]string) string {
	return func(w []string) string {
		if len(w) > 0 && words[w[0]] != nil {
			return words[w[0]](w[1:])
		}
		return words[""](nil)
	}
}

func suggestApplyCommand(words []string) string {
	if i := slices.IndexFunc(words, load.HasComposeFileName); i >= 0 {
		return suggestCommand("apply", "", words[i:i+1])
	}
	return suggestCommand("apply", "PATH", words)
}

func fixedHint(hint string) func([]string) string { return func([]string) string { return hint } }

func suggestStatusCommand(words []string) string { return suggestCommand("status", "", words) }

func suggestValidateCommand(words []string) string { return suggestCommand("validate", "PATH", words) }

func suggestShellCommand(words []string) string {
	return suggestCommand("exec -it", "APP", words[:min(1, len(words))]) + " -- sh"
}

func suggestRemoveCommand(words []string) string {
	return suggestCommand("delete", "APP", words) + ", or for a host " + suggestCommand("remove", "HOST", words)
}

func suggestInspectCommand(words []string) string {
	return fmt.Sprintf("%s (its copies), %s (its declaration) or %s (what led to it)",
		suggestCommand("status", "APP", words), suggestCommand("show", "APP", words), suggestCommand("why", "APP", words))
}

func suggestListCommand(words []string) string {
	if len(words) > 0 && slices.Contains([]string{"node", "nodes", "no", "host", "hosts"}, words[0]) {
		return "ganglion hosts"
	}
	return suggestCommand("status", "", words)
}

// kubernetesKinds are the resource kinds that users of kubectl type before a name, as in "pod web" or "pod/web".
var kubernetesKinds = []string{
	"app", "apps", "pod", "pods", "po", "deployment", "deployments",
	"deploy", "service", "services", "svc", "job", "jobs", "node", "all",
}

// suggestCommand builds a ganglion command line for a hint, reusing the arguments that the user typed. If there are none, it
// uses the given placeholder, such as "APP".
func suggestCommand(command, placeholder string, words []string) string {
	var typed []string
	for i, w := range words {
		if kind, name, ok := strings.Cut(w, "/"); ok && slices.Contains(kubernetesKinds, kind) {
			w = name
		} else if i == 0 && slices.Contains(kubernetesKinds, w) {
			continue
		}
		typed = append(typed, textfile.QuoteArgForMessage(w))
	}
	if len(typed) == 0 && placeholder != "" {
		typed = []string{placeholder}
	}
	return strings.Join(append([]string{"ganglion", command}, typed...), " ")
}

// nonFlagArgs returns the arguments that are not flags.
func nonFlagArgs(args []string) []string {
	return slices.DeleteFunc(slices.Clone(args), func(a string) bool { return strings.HasPrefix(a, "-") && a != "-" })
}

// addForeignCommands registers hidden commands with the names that other tools use. Each fails with a hint at the ganglion
// equivalent.
func addForeignCommands(root *cobra.Command) {
	for _, word := range slices.Sorted(maps.Keys(foreignCommandHints)) {
		root.AddCommand(&cobra.Command{
			Use: word, Hidden: true, DisableFlagParsing: true,
			RunE: func(_ *cobra.Command, args []string) error {
				return usagef("ganglion has no command %q: use %s", word, foreignCommandHints[word](nonFlagArgs(args)))
			},
		})
	}
}

// flagError explains an unknown flag. For a flag of another tool it names the ganglion equivalent.
func (c *cli) flagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) {
		flag, words := unknown.GetSpecifiedName(), nonFlagArgs(c.cmdLine)
		if hint := cmp.Or(foreignFlagHint(cmd.Name(), flag, c.cmdLine), flagAlternativeHint(cmd, flag, words[min(1, len(words)):])); hint != "" {
			return usagef("%s: %w: %s", cmd.CommandPath(), err, hint)
		}
	}
	bad, ok := errors.AsType[*pflag.InvalidValueError](err)
	if ok && errors.Is(err, errRepeatedFlag) { // the values are not quoted, because one may be a token
		return usagef("%s: --%s is given twice, and takes one value; leave one out", cmd.CommandPath(), bad.GetFlag().Name)
	}
	if ok && strings.Contains(bad.GetFlag().Value.Type(), "int") {
		return usagef("%s: --%s %.40q: want a number: %s", cmd.CommandPath(), bad.GetFlag().Name, bad.GetValue(), bad.GetFlag().Usage)
	}
	return usagef("%s: %w; see %s --help", cmd.CommandPath(), err, cmd.CommandPath())
}

const tailHint = "only ganglion logs takes a number of lines; pipe the output to tail, or limit events with --since 10m"

// foreignFlagHint returns the ganglion equivalent of a flag of another tool, or "". typed is the whole command line.
func foreignFlagHint(command, flag string, typed []string) string {
	words := nonFlagArgs(typed)
	words = words[min(1, len(words)):]
	switch flag {
	case "dry-run":
		switch command {
		case "apply":
			return "use " + suggestCommand("plan", "PATH", words)
		case "drain":
			return "use " + suggestCommand("plan --drain", "HOST", words)
		case "remove":
			return "use " + suggestCommand("plan --lose", "HOST", words)
		case "rollback":
			return "use " + suggestCommand("diff", "APP", words) + ", which shows what the last change was"
		}
		return "ganglion plan shows what apply, or the loss or drain of a host, would change"
	case "tail":
		return tailHint
	case "n", "namespace":
		if flag == "n" && slices.Contains([]string{"events", "history", "why"}, command) {
			return tailHint
		}
		return "a mesh has no namespaces, and a name is unique in it"
	case "since":
		return "ganglion logs, events and reflex history take --since"
	case "a", "A", "all", "all-namespaces":
		if command == "status" {
			return "ganglion status lists all apps"
		}
	case "w", "watch":
		if cmd := suggestCommand(command, "", words); command == "status" {
			return "use " + cmd + " -f"
		}
	}
	return ""
}
