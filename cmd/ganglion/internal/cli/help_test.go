package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// listedCommands returns the commands that the help shows below parent, in its order.
func listedCommands(parent *cobra.Command) (out []*cobra.Command) {
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			out = append(append(out, cmd), listedCommands(cmd)...)
		}
	}
	return out
}

var (
	exampleCall = regexp.MustCompile(`\bganglion ((?:'[^']*'|[^<>|)#])*)`)
	exampleWord = regexp.MustCompile(`'[^']*'|\S+`)
)

// parseExample checks the flags and the number of arguments in a line for a shell, and returns the path
// of its command.
func parseExample(line string) (string, error) {
	call := exampleCall.FindStringSubmatch(line)
	if call == nil {
		return "", errors.New("no call of ganglion")
	}
	words := exampleWord.FindAllString(call[1], -1)
	for i := range words {
		words[i] = strings.Trim(words[i], "'")
	}
	cmd, rest, err := rootCommand(&cli{}).Find(words)
	if err != nil {
		return "", err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return "", err
	}
	if cmd.Hidden || cmd.HasSubCommands() && cmd.Flags().NArg() > 0 {
		return "", fmt.Errorf("unknown command in %q", words)
	}
	return cmd.CommandPath(), cmd.ValidateArgs(cmd.Flags().Args())
}

func TestHelpExamplesParse(t *testing.T) {
	shown := map[string]bool{}
	for _, cmd := range listedCommands(rootCommand(&cli{})) {
		for line := range strings.Lines(cmd.Example) {
			path, err := parseExample(line)
			if err != nil || path != cmd.CommandPath() {
				t.Errorf("%s: the example %q runs %q: %v", cmd.CommandPath(), line, path, err)
			}
			shown[path] = true
		}
	}
	for name := range examples {
		if !shown["ganglion "+name] {
			t.Errorf("no command shows the examples of %q", name)
		}
	}
	for _, wrong := range []string{"up", "backup later", "hosts --nope", "scale web", "logs web --since soon"} {
		if _, err := parseExample("ganglion " + wrong); err == nil {
			t.Errorf("%q passes as an example", wrong)
		}
	}
}

func TestHelpListsCommandsInWorkflowOrder(t *testing.T) {
	got := newFakeAgent(t).run("--help")
	if !regexp.MustCompile(`(?s)Deploy:\n  apply .*Inspect:\n  status [^\n]*\n  why .*Data:.*Hosts:.*Access:`).MatchString(got.out) {
		t.Errorf("%+v", got)
	}
}

func TestHelpUsesTheGlossary(t *testing.T) {
	foreign := regexp.MustCompile(`(?i)\b(intents?|nodes?|clusters?|slices?|instances?)([ ,;:\n]|\.\s)`)
	for _, cmd := range listedCommands(rootCommand(&cli{})) {
		if m := foreign.FindStringSubmatch(cmd.Short + "\n" + cmd.Long + "\n" + cmd.Flags().FlagUsages()); m != nil {
			t.Errorf("the help of %s says %q; use the term of docs/glossary.md", cmd.CommandPath(), m[1])
		}
	}
}

func TestSynonymsRunTheSameCommand(t *testing.T) {
	for typed, want := range map[string]string{
		"secret remove": "secret delete", "live remove": "live delete", "image delete": "image remove",
		"package delete": "artifact remove", "delete": "delete", "remove": "remove",
	} {
		if path, err := parseExample("ganglion " + typed + " x"); err != nil || path != "ganglion "+want {
			t.Errorf("%s runs %q, want %s: %v", typed, path, want, err)
		}
	}
}
