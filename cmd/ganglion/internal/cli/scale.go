package cli

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

// scaleCmd holds the flags of one run of ganglion scale.
type scaleCmd struct {
	cli     *cli
	detach  bool
	timeout time.Duration
}

func scaleCommand(c *cli) *cobra.Command {
	s := &scaleCmd{cli: c}
	cmd := &cobra.Command{
		Use: "scale APP N", Short: "Change how many copies an app has",
		Long: `Changes count, and nothing else, of an app that is declared with one. The file that
declared the app does not change: its next apply shows that it changes count back.
An app of a live program cannot be scaled.`,
		Args: checkArgs(cobra.ExactArgs(2)),
	}

	cmd.Flags().BoolVar(&s.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &s.timeout, "timeout", 2*time.Minute, "how long to wait without progress")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app, err := c.findApp(cmd.Context(), "scale", args[0])
		if err != nil {
			return err
		}
		n, err := strconv.Atoi(args[1])
		if err != nil || n < 0 || n > intent.MaxCopies {
			return usagef("scale %s: %s is not a number of copies from 0 to %d", app, strconv.Quote(args[1]), intent.MaxCopies)
		}
		return s.run(cmd.Context(), app, n)
	}
	return cmd
}

func (s *scaleCmd) run(ctx context.Context, app string, n int) error {
	change, err := s.cli.mesh().Scale(ctx, app, n)
	if err != nil {
		return err
	}

	printWarnings(s.cli, api.TextsOf(change.Response.AllRisks(), api.RiskClusterSize)...)
	printChanges(s.cli, change.Response.Changes)
	if s.detach {
		return nil
	}

	result, err := change.Wait(ctx, s.timeout)
	if err != nil {
		return fmt.Errorf("scale %s: %w", app, err)
	}
	line := fmt.Sprintf("%s: %d of %d ready", app, n, n)
	if waiting := s.cli.describeUnplacedCopies(ctx, result.Apps); len(waiting) > 0 {
		line = waiting[0]
	}
	fmt.Fprintln(s.cli.out, line)
	return nil
}
