//go:build linux

package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ganglion-mesh/ganglion/internal/testkit/docstest"
)

func TestReferencePageMatchesTheCode(t *testing.T) {
	var text strings.Builder
	root := rootCommand(&cli{})
	for _, group := range root.Groups() {
		fmt.Fprintf(&text, "\n## %s\n\n", strings.TrimSuffix(group.Title, ":"))
		for _, cmd := range listedCommands(root) {
			onlyGroups := cmd.HasSubCommands() && !cmd.LocalFlags().HasAvailableFlags()
			if !onlyGroups && (cmd.GroupID == group.ID || cmd.Parent().GroupID == group.ID) {
				text.WriteString(referenceLine(cmd))
			}
		}
	}
	_, settings, _ := strings.Cut(meshSetCommand(&cli{}).Long, "\n\n")
	fmt.Fprintf(&text, "\n`mesh set` has these settings:\n\n```text\n%s\n```", settings)
	docstest.Section(t, "commands.md", "commands", text.String(), *updateGolden)
}

var optionalFlags = regexp.MustCompile(` \[(--?[a-z][^]]*|flags)\]`)

// commonFlags would stand in most lines, so the page explains them once.
var commonFlags = []string{"output", "detach", "timeout", "yes"}

func referenceLine(cmd *cobra.Command) string {
	use := strings.TrimPrefix(cmd.Parent().CommandPath()+" "+optionalFlags.ReplaceAllString(cmd.Use, ""), "ganglion ")
	line := fmt.Sprintf("- **`%s`**: %s.", use, cmd.Short)
	if cmd.Name() == "agent" {
		return line + " `--config`, and a flag for each [key](agent.md)\n"
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		switch {
		case f.Hidden, slices.Contains(commonFlags, f.Name):
		case f.Shorthand != "":
			line += " `-" + f.Shorthand + "`/`--" + f.Name + "`"
		default:
			line += " `--" + f.Name + "`"
		}
	})
	return line + "\n"
}
