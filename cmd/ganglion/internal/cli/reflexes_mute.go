package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func reflexMuteCommand(c *cli) *cobra.Command {
	var d time.Duration
	cmd := &cobra.Command{
		Use: "mute [NAME | --on TARGET] --for D", Short: "Keep reflexes of this host from acting while you work on it",
		Long: `Keeps a reflex (NAME or APP/NAME) from acting on this host for a while. With --on it
mutes all reflexes for one target; with neither, all reflexes. Their actions are recorded
as suppressed. A mute survives a restart of the agent, and ends after D or by reflex unmute.
For the whole mesh, use ganglion freeze.`,
		Args: checkArgs(cobra.MaximumNArgs(1)),
	}
	cmd.Flags().Var((*longDuration)(&d), "for", "how long, such as 30m")
	on := reflexTargetFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if d <= 0 {
			return usagef("reflex mute: say for how long, as in --for 30m")
		}
		if err := muteReflexes(cmd.Context(), c, args, *on, d); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "muted on this host until %s; before that: ganglion reflex unmute\n", time.Now().Add(d).Format("2006-01-02 15:04:05"))
		return nil
	}
	return cmd
}

func reflexUnmuteCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "unmute [NAME | --on TARGET]", Short: "Let reflexes of this host act again",
		Long: `Ends the mute with the same name and target.`,
		Args: checkArgs(cobra.MaximumNArgs(1)),
	}
	on := reflexTargetFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return muteReflexes(cmd.Context(), c, args, *on, 0) }
	return cmd
}

func reflexResetCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reset NAME", Short: "Reset the back-off of a reflex on this host",
		Long: `Resets a reflex (NAME or APP/NAME) that has turned itself off or is backing off on this
host, for all its targets or for one. Its limit still applies.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	on := reflexTargetFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		selector, err := parseReflexSelector(cmd.Context(), c, args, *on)
		if err != nil {
			return err
		}
		return c.mesh().Local().ResetReflex(cmd.Context(), selector)
	}
	return cmd
}

func reflexTargetFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("on", "", "a target, such as copy:web/2 or link:eth0")
}

func muteReflexes(ctx context.Context, c *cli, args []string, targetFlag string, d time.Duration) error {
	selector, err := parseReflexSelector(ctx, c, args, targetFlag)
	if err != nil {
		return err
	}
	if selector.Name != "" && selector.On != "" {
		return usagef("reflex mute: name a reflex or a target, not both")
	}
	return c.mesh().Local().MuteReflex(ctx, api.ReflexMute{ReflexAbout: selector, ForMS: d.Milliseconds()})
}

func parseReflexSelector(ctx context.Context, c *cli, args []string, targetFlag string) (selector api.ReflexAbout, err error) {
	if len(args) == 1 {
		selector.Name, err = c.expandReflexName(ctx, args[0])
	}
	if err != nil || targetFlag == "" {
		return selector, err
	}

	t, err := reflexes.ParseTarget(targetFlag)
	if err != nil {
		return selector, usagef("reflex: --on: %w", err)
	}
	switch t.Scope {
	case reflexes.ScopeApp, reflexes.ScopeCopy:
		t.Name, err = c.expandServiceName(ctx, "reflex", t.Name)
	case reflexes.ScopeSense:
		t.Name, err = parseNameInProject("reflex", t.Name)
	}
	selector.On = t.String()
	return selector, err
}
