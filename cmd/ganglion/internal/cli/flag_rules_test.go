package cli

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// eachCommandLine calls visit with each command that does something, and with the shortest command line that it accepts.
func eachCommandLine(cmd *cobra.Command, visit func(cmd *cobra.Command, line []string)) {
	for _, sub := range cmd.Commands() {
		eachCommandLine(sub, visit)
	}
	if !cmd.HasParent() || cmd.DisableFlagParsing || cmd.HasSubCommands() || cmd.Name() == layeredCommand {
		return
	}
	var args []string
	for cmd.ValidateArgs(args) != nil && len(args) < 3 {
		args = append(args, "web")
	}
	visit(cmd, append(strings.Fields(cmd.CommandPath())[1:], args...))
}

// wantRefusal checks that a command line fails as a mistake of usage before any request, with a message that has text.
func wantRefusal(t *testing.T, text string, line ...string) {
	t.Helper()
	agent := newFakeAgent(t)
	r := invocation{agent: agent.inProcess()}.run(t, line...)
	code := exitUsage
	if line[0] == "plan" || line[0] == "diff" {
		code = exitFailed
	}
	if r.code != code || !strings.Contains(r.errs, text) || len(agent.seen) > 0 {
		t.Errorf("%q: exit %d after %d requests, and %q; want exit %d, and %q", line, r.code, len(agent.seen), r.errs, code, text)
	}
}

func TestEveryCommandRefusesInputThatItWouldDrop(t *testing.T) {
	eachCommandLine(rootCommand(&cli{env: func(string) (string, bool) { return "", false }}), func(cmd *cobra.Command, line []string) {
		words := len(strings.Fields(cmd.CommandPath())) - 1
		withFlags := func(flags ...string) []string { return slices.Concat(line[:words], flags, line[words:]) }
		if len(line) > words {
			wantRefusal(t, "argument 1 is empty", slices.Concat(line[:words], []string{""}, line[words+1:])...)
		}
		if !strings.ContainsAny(cmd.Use, "….") && cmd.ValidateArgs(make([]string, 9)) == nil {
			t.Errorf("%s takes any number of arguments, and its usage does not say so", cmd.CommandPath())
		}

		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			flag := "--" + f.Name
			switch f.Value.Type() {
			case "string":
				wantRefusal(t, flag+" is given twice", withFlags(flag+"=a", flag+"=b")...)
				fallthrough
			case "stringSlice", "stringArray":
				if f.Name != "entrypoint" {
					wantRefusal(t, flag+" is empty", withFlags(flag+"=")...)
				}
			case "duration":
				wantRefusal(t, "want a duration", withFlags(flag+"=-1s")...)
			}
		})
	})
}

func TestFlagRulesNameRealCommandsAndFlags(t *testing.T) {
	root := rootCommand(&cli{env: func(string) (string, bool) { return "", false }})
	for _, rule := range flagRules() {
		unseen := slices.Clone(rule.flags)
		for _, command := range rule.commands {
			cmd, rest, err := root.Find(strings.Fields(command))
			if err != nil || len(rest) > 0 {
				t.Fatalf("a rule names the unknown command %q", command)
			}
			has := func(flag string) bool { return cmd.Flag(flag) != nil }
			if !slices.ContainsFunc(rule.flags, has) {
				t.Errorf("%s has none of the flags %q", command, rule.flags)
			}
			unseen = slices.DeleteFunc(unseen, has)
		}
		if len(unseen) > 0 {
			t.Errorf("none of %q has the flags %q", rule.commands, unseen)
		}
	}
}

func TestFlagWithoutEffectIsRefusedIfTheResultWouldDiffer(t *testing.T) {
	for line, text := range map[string]string{
		"reboot --cancel --dry-run":            "--dry-run has no effect with --cancel",
		"recover --lost h2 --at 2h --yes":      "--at has no effect without --from",
		"plan --lose h1 --set shop --prune":    "--set has no effect without a PATH",
		"apply --live --start ./program":       "--start has no effect with --live",
		"delete --app reflex/restart --yes":    "--app has no effect on a declaration that is no app",
		"ui --host h1 --login prod":            "--login has no effect with --host",
		"--login a status --login b":           "--login is given twice",
		"--version status2":                    `unknown command "status2"`,
		"login h1 --token T --ssh root@h2":     "--ssh has no effect on this command",
		"login h1 --token T --as a --login b ": "--login has no effect with --as",
	} {
		wantRefusal(t, text, strings.Fields(line)...)
	}
}

func TestHarmlessFlagWithoutEffectGetsANote(t *testing.T) {
	r := invocation{}.run(t, "version", "--login", "prod", "--login", "prod", "-o", "json", "-o", "table")
	if r.code != 0 || !strings.HasPrefix(r.out, "ganglion ") {
		t.Errorf("exit %d, and %q", r.code, r.out)
	}
	want(t, "note", r.errs, "Note: --login has no effect on this command\n")

	r = invocation{}.run(t, "scale", "web", "2", "--detach", "--timeout", "1m")
	if !strings.HasPrefix(r.errs, "Note: --timeout has no effect with --detach\n") {
		t.Errorf("scale printed %q", r.errs)
	}
	if r = (invocation{}).run(t, "scale", "web", "2", "--detach=false", "--timeout", "1m"); strings.Contains(r.errs, "no effect") {
		t.Errorf("scale printed %q", r.errs)
	}
}

func TestRecoverOverSSHTypesACommandThatIsAccepted(t *testing.T) {
	var r rebuildMeshCmd
	r.Repository = "/srv/backups"
	c := &cli{env: func(string) (string, bool) { return "", false }}
	cmd, args, err := rootCommand(c).Find(r.remoteArgs(true))
	if err != nil {
		t.Fatal(err)
	}
	if err := cmp.Or(cmd.ParseFlags(args), c.checkInput(cmd, cmd.Flags().Args())); err != nil {
		t.Error(err)
	}
}
