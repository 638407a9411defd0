package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/intent"
)

func validateCommand(c *cli) *cobra.Command {
	var source sourceFlags
	cmd := &cobra.Command{
		Use: "validate PATH…", Short: "Check the declarations in PATH, without a mesh",
		Long: `Checks the declarations in PATH as apply does before it asks the mesh: syntax, names,
values, conditions, schedules, and whether local packages and images are there. No
agent and no registry is asked. Use ganglion plan to check whether hosts have room.`,
		Args: source.requirePath,
		RunE: func(cmd *cobra.Command, args []string) error { return runValidate(cmd.Context(), c, &source, args) },
	}
	source.addTo(cmd)
	source.addSetFlag(cmd)
	source.addCopyDataFlag(cmd)
	return cmd
}

func runValidate(ctx context.Context, c *cli, source *sourceFlags, paths []string) error {
	path, err := source.firstPath("validate", paths)
	if err != nil {
		return err
	}

	source.Offline = true
	d, err := c.mesh().LoadWith(ctx, path, source.LoadOptions)
	if err == nil {
		err = c.mesh().Validate(ctx, d)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(c.out, "%s is valid: it declares %s\n", path, declarationCounts(d.Intents))
	return nil
}

// declarationCounts summarises intents by their numbers, as in "2 apps, 1 reflex".
func declarationCounts(intents intent.Intents) string {
	var parts []string
	add := func(n int, one, many string) {
		switch {
		case n == 1:
			parts = append(parts, "1 "+one)
		case n > 1:
			parts = append(parts, fmt.Sprintf("%d %s", n, many))
		}
	}

	add(len(intents.Apps), "app", "apps")
	add(len(intents.Reflexes), "reflex", "reflexes")
	add(len(intents.Senses), "sense", "senses")
	add(len(intents.BackupTargets), "backup target", "backup targets")
	add(len(intents.Notifies), "notify declaration", "notify declarations")
	add(len(intents.Hosts), "host block", "host blocks")
	if intents.Ingress != nil {
		parts = append(parts, "the ingress")
	}
	return orElse(strings.Join(parts, ", "), "nothing")
}
