package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func notifyCommand(c *cli) *cobra.Command {
	test := &cobra.Command{
		Use: "test [NAME]", Short: "Send a test message to the webhook of a notify declaration", Args: checkArgs(cobra.MaximumNArgs(1)),
		Long: "Has the leader send a test message, and prints why it was not delivered.\nWithout a name, it tests all declarations.",
	}
	test.RunE = func(cmd *cobra.Command, args []string) error {
		names, err := selectedWebhookNames(cmd.Context(), c, args)
		if err != nil {
			return err
		}

		var failures []string
		for _, name := range names {
			switch err := c.mesh().TestNotify(cmd.Context(), name); {
			case err == nil:
				fmt.Fprintf(c.out, "notify/%s: the webhook has taken a test message\n", name)
			case api.CodeOf(err) == api.CodeRejected:
				failures = append(failures, err.Error())
			default:
				return err
			}
		}
		return reportAllFailures(c, failures)
	}

	cmd := &cobra.Command{Use: "notify", Short: "Test the webhooks that get troubles", Args: cobra.ArbitraryArgs}
	cmd.RunE = func(*cobra.Command, []string) error {
		return usagef("notify: say what to do: ganglion notify test; ganglion status lists the declarations")
	}
	cmd.AddCommand(test)
	return cmd
}

// selectedWebhookNames returns the notify declaration that the arguments name, or all of them if the arguments name none.
func selectedWebhookNames(ctx context.Context, c *cli, named []string) (names []string, err error) {
	if len(named) > 0 {
		name, err := parseNameInProject("notify test", named[0])
		return []string{name}, err
	}
	in, err := c.mesh().Declared(ctx, client.Selection{})
	if err != nil {
		return nil, err
	}
	for _, n := range in.Notifies {
		names = append(names, n.Name)
	}
	if len(names) == 0 {
		return nil, errors.New(`notify test: no webhook is declared; declare notify "NAME" {...}`)
	}
	return names, nil
}

// printWebhookStatus prints a line for each notify declaration, below the status of all apps.
func printWebhookStatus(c *cli, mesh api.Mesh) {
	for _, n := range mesh.Notifies {
		what := "critical troubles"
		if n.Level == intent.NotifyWarning {
			what += " and warnings"
		}
		switch name := textfile.OneLine(n.Name); {
		case n.Failure != "": // a failed webhook is reported in the list of troubles instead
		case n.Heartbeat != 0 && n.Open > 0:
			troubles := phrase.Count(n.Open, "current or recent trouble", "current or recent troubles")
			fmt.Fprintf(c.errs, "Notify %s gets no heartbeat, because of %s.\n", name, troubles)
		case n.Heartbeat != 0:
			fmt.Fprintf(c.errs, "Notify %s gets a heartbeat every %v.\n", name, n.Heartbeat)
		default:
			fmt.Fprintf(c.errs, "Notify %s gets %s: %d sent and open, %d to be sent.\n", name, what, n.Open, n.Unsent)
		}
	}
}
