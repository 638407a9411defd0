package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagRule names flags that have no effect in one mode of some commands.
type flagRule struct {
	commands []string
	flags    []string
	mode     commandMode
	harmless bool // the command still does what the user asks for, so it prints a note and goes on
}

// commandMode is a way to call a command.
type commandMode struct {
	text    string // completes "--FLAG has no effect"
	applies func(cmd *cobra.Command, args []string) bool
}

func withFlag(flag string) commandMode {
	return commandMode{"with --" + flag, func(cmd *cobra.Command, _ []string) bool { return isGiven(cmd, flag) }}
}

func withoutFlag(flag string) commandMode {
	return commandMode{"without --" + flag, func(cmd *cobra.Command, _ []string) bool { return !isGiven(cmd, flag) }}
}

// flagRules returns the rules of all commands. A conflict that needs an explanation, or that depends on the mesh, is checked by
// its command.
func flagRules() []flagRule {
	list := func(s string) []string { return strings.Split(s, ", ") }
	always := commandMode{"on this command", func(*cobra.Command, []string) bool { return true }}
	withoutPath := commandMode{"without a PATH", func(cmd *cobra.Command, args []string) bool { return len(args) == 0 && !isGiven(cmd, "file") }}
	withoutArgs := commandMode{"on one that is under way", func(cmd *cobra.Command, args []string) bool { return len(args) == 0 && !isGiven(cmd, "all") }}
	onDeclaration := commandMode{"on a declaration that is no app", func(_ *cobra.Command, args []string) bool {
		kind, _, named := strings.Cut(args[0], "/")
		return named && slices.Contains(list("reflex, sense, backup_target, notify, ingress"), kind)
	}}
	waiters := list("apply, rollback, scale, stop, start, restart, delete, drain, move, keys rotate, backup now, backup restore, backup verify, " +
		"volume restore, secret set, secret generate, secret rollback")

	return []flagRule{
		{commands: list("plan"), flags: list("set, prune, take, pull, copy-data, convert, project-name, profile, env-file, yes, kept-data"), mode: withoutPath},
		{commands: list("plan"), flags: list("yes, kept-data"), mode: withFlag("live")},
		{commands: list("apply"), flags: list("start, kept-data"), mode: withFlag("live")},
		{commands: list("recover"), flags: list("password-file, mesh, at"), mode: withoutFlag("from")},
		{commands: list("reboot, upgrade"), flags: list("dry-run"), mode: withFlag("cancel")},
		{commands: list("delete"), flags: list("app"), mode: onDeclaration},
		{commands: list("login"), flags: list("login"), mode: withFlag("as")},
		{commands: list("login"), flags: list("ssh"), mode: always},
		{commands: list("ui"), flags: list("login, ssh"), mode: withFlag("host")},

		{harmless: true, commands: waiters, flags: list("timeout, deadline"), mode: withFlag("detach")},
		{harmless: true, commands: list("drain"), flags: list("timeout"), mode: withFlag("deadline")},
		{harmless: true, commands: list("stop, start, restart"), flags: list("timeout, detach"), mode: withFlag("local")},
		{harmless: true, commands: list("secret set, secret generate"), flags: list("timeout, detach"), mode: withFlag("no-rollout")},
		{harmless: true, commands: list("delete"), flags: list("timeout, detach"), mode: onDeclaration},
		{harmless: true, commands: list("recover"), flags: list("timeout"), mode: withoutFlag("from")},
		{harmless: true, commands: list("reboot, upgrade"), flags: list("timeout"), mode: withoutArgs},
		{harmless: true, commands: list("reboot, upgrade"), flags: list("detach"), mode: withFlag("dry-run")},
		{harmless: true, commands: list("apply"), flags: list("verbose"), mode: withFlag("live")},
		{harmless: true, commands: list("logs"), flags: list("time"), mode: withFlag("runs")},
		{harmless: true, commands: list("exec, run"), flags: list("tty"), mode: withFlag("no-tty")},
		{harmless: true, commands: list("plan"), flags: list("login, ssh"), mode: withFlag("from")},
		{harmless: true, commands: list("logins"), flags: list("ssh"), mode: always},
		{harmless: true, commands: list("agent, demo, dev, fmt, convert, compose, version, logout, logins use, snapshot inspect"), flags: list("login, ssh"), mode: always},
	}
}

// layeredCommand is the command whose flags override its file, its environment and each other, also with an empty value.
const layeredCommand = "agent"

// isGiven reports whether the command line has a flag, other than as --flag=false.
func isGiven(cmd *cobra.Command, name string) bool {
	f := cmd.Flags().Lookup(name)
	return f != nil && f.Changed && (f.Value.Type() != "bool" || f.Value.String() == "true")
}

// checkInput refuses, or reports, each flag and argument that the command would ignore.
func (c *cli) checkInput(cmd *cobra.Command, args []string) error {
	command := strings.TrimPrefix(cmd.CommandPath(), "ganglion ")
	if err := checkEmptyInput(cmd, command, args); err != nil {
		return err
	}

	for _, rule := range flagRules() {
		if !slices.Contains(rule.commands, command) {
			continue
		}
		for _, flag := range rule.flags {
			switch {
			case !isGiven(cmd, flag) || !rule.mode.applies(cmd, args):
			case rule.harmless:
				printNotes(c, []string{fmt.Sprintf("--%s has no effect %s", flag, rule.mode.text)})
			default:
				return usagef("%s: --%s has no effect %s; nothing was done; see %s --help", command, flag, rule.mode.text, cmd.CommandPath())
			}
		}
	}
	return nil
}

// checkEmptyInput refuses an empty argument or value. It usually comes from an unset shell variable, and most commands would take
// it for "all" or for their default.
func checkEmptyInput(cmd *cobra.Command, command string, args []string) (err error) {
	switch command {
	case cobra.ShellCompRequestCmd, cobra.ShellCompNoDescRequestCmd, layeredCommand:
		return nil
	case "exec", "run":
		args = args[:1] // the others are those of the user's command
	}
	if i := slices.Index(args, ""); i >= 0 {
		return usagef("%s: argument %d is empty; want %s", command, i+1, cmd.UseLine())
	}

	cmd.Flags().Visit(func(f *pflag.Flag) {
		empty := f.Value.String() == "" && f.Name != "entrypoint" // an empty entrypoint means none
		if list, ok := f.Value.(pflag.SliceValue); ok {
			// A list with commas may end in one.
			empty = strings.Join(list.GetSlice(), "") == "" || f.Value.Type() == "stringArray" && slices.Contains(list.GetSlice(), "")
		}
		if empty && err == nil {
			err = usagef("%s: --%s is empty; give a value, or leave the flag out", command, f.Name)
		}
	})
	return err
}

// singleValue is a text flag that refuses a second, different value.
type singleValue struct {
	pflag.Value
	given bool
}

// Set implements pflag.Value.
func (v *singleValue) Set(s string) error {
	if v.given && s != v.String() {
		return errRepeatedFlag
	}
	v.given = true
	return v.Value.Set(s)
}

var errRepeatedFlag = errors.New("the flag takes one value")

// refuseRepeatedValues keeps "--host h1 --host h2" from dropping h1. As in other programs, the last switch, duration or format
// wins, so that a user can override an alias.
func refuseRepeatedValues(cmd *cobra.Command) {
	if cmd.Name() == layeredCommand {
		return
	}
	for _, flags := range []*pflag.FlagSet{cmd.Flags(), cmd.PersistentFlags()} {
		flags.VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "string" {
				f.Value = &singleValue{Value: f.Value}
			}
		})
	}
	for _, sub := range cmd.Commands() {
		refuseRepeatedValues(sub)
	}
}
