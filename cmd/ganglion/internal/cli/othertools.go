package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ganglion-mesh/ganglion/internal/front/load"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// otherWords maps commands of other tools to their equivalents here. A read-only command
// with the same meaning is an alias of our command instead.
var otherWords = map[string]func(words []string) string{
	"up":     func(w []string) string { return applyHint(w) + " --start" },
	"deploy": applyHint,
	"create": applyHint,
	"down": func(w []string) string {
		return use("stop", "PROJECT", w) + ", or to remove it with its volumes " + use("delete", "PROJECT", w)
	},
	"kill":      func(w []string) string { return use("stop", "APP", w) },
	"rm":        removeHint,
	"destroy":   removeHint,
	"uninstall": removeHint,
	"inspect":   inspectHint,
	"describe":  inspectHint,
	"get":       listHint,
	"undo":      func(w []string) string { return use("rollback", "APP", w) },
	"cordon":    func(w []string) string { return use("drain", "HOST", w) + ", which also moves its copies" },
	"uncordon":  func(w []string) string { return use("undrain", "HOST", w) },
	"runs":      func(w []string) string { return use("logs", "APP", w) + " --runs" },
	"members":   func([]string) string { return "ganglion hosts" },
	"job":       inGroup(jobWords),
	"rollout":   inGroup(jobWords),
	"node":      inGroup(nodeWords),
	"host":      inGroup(nodeWords),
	"app":       inGroup(jobWords),
	"service":   inGroup(jobWords),
	"stack":     inGroup(jobWords),
	"apps":      statusHint,

	"swarm":  always("ganglion init on the first host, and the ganglion join that it prints on the others"),
	"info":   always("ganglion mesh or ganglion hosts"),
	"images": always("ganglion image list"),
	"build":  always("ganglion apply PATH with a build block in run, or docker save NAME | ganglion image push NAME"),
	"pull":   always("ganglion apply PATH, which fetches the image that run.image names"),
	"update": always("ganglion apply PATH with the changed file"),
	"edit": func(w []string) string {
		return use("show", "APP", w) + " > app.hcl, edit the file, then ganglion apply app.hcl"
	},
	"check":  validateHint,
	"lint":   validateHint,
	"ssh":    shellHint,
	"attach": shellHint,
	"port-forward": func(w []string) string {
		return use("endpoints", "APP", w[:min(1, len(w))]) + ", and connect there: copies use the network of their hosts"
	},
}

// jobWords are the subcommands of "job" in Nomad and of "rollout" in Kubernetes.
var jobWords = map[string]func([]string) string{
	"":         func([]string) string { return "ganglion apply PATH, or ganglion status" },
	"run":      applyHint,
	"plan":     func(w []string) string { return use("plan", "PATH", w) },
	"deploy":   applyHint,
	"validate": validateHint,
	"status":   statusHint,
	"list":     statusHint,
	"ls":       statusHint,
	"ps":       statusHint,
	"logs":     func(w []string) string { return use("logs", "APP", w) },
	"inspect":  inspectHint,
	"history":  func(w []string) string { return use("history", "APP", w) },
	"stop":     func(w []string) string { return use("stop", "APP", w) },
	"restart":  func(w []string) string { return use("restart", "APP", w) },
	"scale":    func(w []string) string { return use("scale", "APP N", w) },
	"revert":   func(w []string) string { return use("rollback", "APP", w[:min(1, len(w))]) },
	"undo":     func(w []string) string { return use("rollback", "APP", w) },
}

// nodeWords are the subcommands of "node" in Nomad and Docker.
var nodeWords = map[string]func([]string) string{
	"":       func([]string) string { return "ganglion hosts" },
	"status": func([]string) string { return "ganglion hosts" },
	"ls":     func([]string) string { return "ganglion hosts" },
	"drain":  func(w []string) string { return use("drain", "HOST", w) },
	"rm":     func(w []string) string { return use("remove", "HOST", w) },
}

func inGroup(words map[string]func([]string) string) func([]string) string {
	return func(w []string) string {
		if len(w) > 0 && words[w[0]] != nil {
			return words[w[0]](w[1:])
		}
		return words[""](nil)
	}
}

func applyHint(words []string) string {
	if i := slices.IndexFunc(words, load.NamedCompose); i >= 0 {
		return use("apply", "", words[i:i+1])
	}
	return use("apply", "PATH", words)
}

func always(hint string) func([]string) string { return func([]string) string { return hint } }

func statusHint(words []string) string { return use("status", "", words) }

func validateHint(words []string) string { return use("validate", "PATH", words) }

func shellHint(words []string) string {
	return use("exec -it", "APP", words[:min(1, len(words))]) + " -- sh"
}

func removeHint(words []string) string {
	return use("delete", "APP", words) + ", or for a host " + use("remove", "HOST", words)
}

func inspectHint(words []string) string {
	return fmt.Sprintf("%s (its copies), %s (its declaration) or %s (what led to it)",
		use("status", "APP", words), use("show", "APP", words), use("why", "APP", words))
}

func listHint(words []string) string {
	if len(words) > 0 && slices.Contains([]string{"node", "nodes", "no", "host", "hosts"}, words[0]) {
		return "ganglion hosts"
	}
	return use("status", "", words)
}

// kinds are words that Kubernetes wants before a name, or in front of its slash.
var kinds = []string{"app", "apps", "pod", "pods", "po", "deployment", "deployments", "deploy", "service", "services", "svc", "job", "jobs", "node", "all"}

// use returns a ganglion command line with the arguments that the user typed. Without
// arguments it shows the placeholder wanted.
func use(command, wanted string, words []string) string {
	var typed []string
	for i, w := range words {
		if kind, name, ok := strings.Cut(w, "/"); ok && slices.Contains(kinds, kind) {
			w = name
		} else if i == 0 && slices.Contains(kinds, w) {
			continue
		}
		typed = append(typed, textfile.AsTyped(w))
	}
	if len(typed) == 0 && wanted != "" {
		typed = []string{wanted}
	}
	return strings.Join(append([]string{"ganglion", command}, typed...), " ")
}

// names returns the arguments that are not flags.
func names(args []string) []string {
	return slices.DeleteFunc(slices.Clone(args), func(a string) bool { return strings.HasPrefix(a, "-") && a != "-" })
}

// addOtherTools registers the commands of other tools, hidden from the help.
func addOtherTools(root *cobra.Command) {
	for _, word := range sortedKeys(otherWords) {
		root.AddCommand(&cobra.Command{
			Use: word, Hidden: true, DisableFlagParsing: true,
			RunE: func(_ *cobra.Command, args []string) error {
				return usagef("ganglion has no command %q: use %s", word, otherWords[word](names(args)))
			},
		})
	}
}

// flagError explains an unknown flag. For a flag of another tool it names the equivalent
// here.
func (c *cli) flagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) {
		flag, words := unknown.GetSpecifiedName(), names(c.typed)
		if hint := cmp.Or(flagHint(cmd.Name(), flag, c.typed), ownFlagHint(cmd, flag, words[min(1, len(words)):])); hint != "" {
			return usagef("%s: %w: %s", cmd.CommandPath(), err, hint)
		}
	}
	if bad, ok := errors.AsType[*pflag.InvalidValueError](err); ok && errors.Is(err, strconv.ErrSyntax) && bad.GetFlag().Value.Type() != "bool" {
		return usagef("%s: --%s %.40q: want a number: %s", cmd.CommandPath(), bad.GetFlag().Name, bad.GetValue(), bad.GetFlag().Usage)
	}
	return usagef("%s: %w; see %s --help", cmd.CommandPath(), err, cmd.CommandPath())
}

const tailHint = "only ganglion logs takes a number of lines; pipe the output to tail, or limit events with --since 10m"

// flagHint returns the replacement for a flag of another tool; typed is the whole
// command line.
func flagHint(command, flag string, typed []string) string {
	words := names(typed)
	words = words[min(1, len(words)):]
	switch flag {
	case "dry-run":
		switch command {
		case "apply":
			return "use " + use("plan", "PATH", words)
		case "drain":
			return "use " + use("plan --drain", "HOST", words)
		case "remove":
			return "use " + use("plan --lose", "HOST", words)
		case "rollback":
			return "use " + use("diff", "APP", words) + ", which shows what the last change was"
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
		if cmd := use(command, "", words); command == "status" {
			return "use " + cmd + " -f"
		}
	}
	return ""
}
