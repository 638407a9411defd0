package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func validateCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "validate PATH", Short: "Check the intents in PATH, without a mesh",
		Long: `Checks the intents in PATH as apply does before it asks the mesh: syntax, names,
values, conditions, schedules, and whether local packages and images are there. No
agent and no registry is asked. Use ganglion plan to check whether hosts have room.`,
		Args: args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error { return validate(cmd.Context(), c, args[0]) },
	}
}

func validate(ctx context.Context, c *cli, path string) error {
	in, err := readIntents(ctx, c, path)
	if err != nil {
		return err
	}
	packages, err := pack(ctx, c, &in, path)
	if err != nil {
		return err
	}
	defer packages.close()
	images := &imageSet{cli: c, path: path}
	if err := images.resolve(ctx, &in, func(r intent.Run) bool { return intent.IsImagePath(r.Image) && r.Digest == "" }); err != nil {
		return err
	}
	images.close()
	if err := api.CheckDeclared(in); err != nil {
		return err
	}
	found, err := api.Warnings(in, intent.Intents{})
	if err != nil {
		return err
	}
	for _, f := range found {
		if f.Kind != reflexes.LintUnknown { // the mesh may have that app or sense
			printWarnings(c, api.WarningText(f))
		}
	}
	printWarnings(c, warningsOf(in)...)
	fmt.Fprintf(c.out, "%s is valid: it declares %s\n", path, countOf(in))
	return nil
}

// warningsOf describes the settings that are valid but probably a mistake.
func warningsOf(in intent.Intents) (lines []string) {
	for _, p := range in.Warnings() {
		lines = append(lines, fmt.Sprint(p))
	}
	return lines
}

// countOf says how much is declared.
func countOf(in intent.Intents) string {
	var parts []string
	add := func(n int, one, many string) {
		switch {
		case n == 1:
			parts = append(parts, "1 "+one)
		case n > 1:
			parts = append(parts, fmt.Sprintf("%d %s", n, many))
		}
	}
	add(len(in.Apps), "app", "apps")
	add(len(in.Reflexes), "reflex", "reflexes")
	add(len(in.Senses), "sense", "senses")
	return orElse(strings.Join(parts, ", "), "nothing")
}
