package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func freezeAutomationCommand(c *cli) *cobra.Command {
	var req api.FreezeRequest
	cmd := &cobra.Command{
		Use: "freeze [--app A] [--hard] [--for D]", Short: "Stop all automatic action, of the mesh or of apps", Args: checkArgs(cobra.NoArgs),
		Long: `Stop all automatic action: rollouts, drains and balancing pause between steps,
the copies of lost hosts stay where they are, schedules begin no run, a copy that
is unhealthy is left alone. A copy that has ended is restarted where it is, unless
--hard. Leases of singletons still expire. Your commands still work: apply of
something new, stop, start, restart, drain.

It needs no leader and no quorum: it applies on this host when the command returns,
and on every host it can reach within a second or two. ganglion thaw ends it,
or the leader after --for; both need a quorum. Where nothing else works: touch freeze in the data_dir
of any host; each line of it may be --hard or the name of an app.`,
	}

	cmd.Flags().StringSliceVar(&req.Apps, "app", nil, "freeze only this app; may be repeated")
	cmd.Flags().BoolVar(&req.Hard, "hard", false, "do not restart copies that have ended either")
	cmd.Flags().Var((*longDuration)(&req.For), "for", "thaw after this time, such as 2h (default: never)")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var apps []string
		for _, name := range req.Apps {
			s, err := c.selectApps(cmd.Context(), "freeze", name)
			if err = s.requireWholeApp("freeze", name, err); err != nil {
				return err
			}
			if apps = append(apps, s.apps...); s.app != "" {
				apps = append(apps, s.app)
			}
		}
		req.Apps = apps

		st, err := c.mesh().Freeze(cmd.Context(), req)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(st.Frozen)
		}
		fmt.Fprintf(c.out, "Host %s is frozen, and notifies the other hosts: %s.\n", st.Host, frozenText(st.Frozen))
		if req.For > 0 && st.Frozen.Until.IsZero() {
			fmt.Fprintln(c.errs, "An earlier freeze has no end, so this one holds until ganglion thaw too.")
		}
		return nil
	}
	return cmd
}

func thawAutomationCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "thaw", Short: "End all freezes; needs a leader and its quorum", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		here, err := c.mesh().Local().Freeze(cmd.Context())
		if err != nil {
			return err
		}

		st, err := c.mesh().Thaw(cmd.Context(), api.ThawRequest{Records: here.Records})
		if err != nil {
			return err
		}
		if st.Frozen != nil {
			return fmt.Errorf("thaw: frozen again meanwhile: %s", frozenText(st.Frozen))
		}
		if err := awaitThaw(cmd.Context(), c, st.Thawed); err != nil {
			return err
		}

		switch {
		case f.isJSON():
			return c.printJSON(st)
		case here.Frozen == nil && st.Thawed == here.Thawed:
			fmt.Fprintln(c.out, "Nothing was frozen.")
		default:
			fmt.Fprintf(c.out, "Thawed (epoch %d): automatic actions resume.\n", st.Thawed)
		}
		return nil
	}
	return cmd
}

// thawTimeout is how long the connected host may take to learn that a freeze has ended.
const thawTimeout = 15 * time.Second

// awaitThaw waits until the connected host knows that automatic actions have resumed. Otherwise the user's next command
// could still show the mesh as frozen.
func awaitThaw(ctx context.Context, c *cli, epoch uint64) error {
	ctx, cancel := context.WithTimeout(ctx, thawTimeout)
	defer cancel()
	for {
		st, err := c.mesh().Local().Freeze(ctx)
		if err == nil && st.Thawed >= epoch {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("thaw: the mesh is thawed (epoch %d), but this host has not heard of it within %s; look with ganglion mesh", epoch, thawTimeout)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// frozenText describes a freeze in one line.
func frozenText(f *api.Frozen) string {
	scope := "everything"
	if len(f.Apps) > 0 {
		scope = strings.Join(f.Apps, ", ")
	}
	if f.Hard {
		scope += ", restarts in place too"
	}
	if !f.Until.IsZero() {
		scope += ", until " + f.Until.Local().Format(time.DateTime)
	}
	return fmt.Sprintf("%s (epoch %d)", scope, f.Epoch)
}
