package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func whyCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "why APP[/COPY] | PROJECT | HOST", Short: "Say what is wrong and why, and show the events that led to it",
		Long: `Begins with the state of an app or a host, its cause, and the remedy, and with
the mirrors and backups of an app. Then it prints the events behind the present
state of the app, the copy or the host, each cause before its effect, from the
recorders of all hosts. It needs no leader.
For a whole app it covers the last change and the copies: unhealthy ones first,
and among those the most recent first.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.selectApps(cmd.Context(), "why", args[0])
		// a host's name takes precedence over projects and services
		if (s.String() != args[0] || err != nil) && isHost(cmd.Context(), c, args[0]) {
			s, err = appSelection{target: target{app: args[0]}}, nil
		}
		if err != nil {
			return err
		}
		if s.project != "" {
			return explainProjectStatus(cmd.Context(), c, s.project, f)
		}
		return printWhy(cmd.Context(), c, s.target, f, describeStatusOnce(cmd.Context(), c))
	}
	return cmd
}

func isHost(ctx context.Context, c *cli, name string) bool {
	if syntax.CheckName(name) != nil {
		return false
	}
	hosts, _ := c.mesh().Stale().Hosts(ctx) // on error the list is empty, so the answer is false
	return slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == name })
}

// describeStatusOnce returns a function that reads the mesh's state at its first call.
func describeStatusOnce(ctx context.Context, c *cli) func() watch.StatusDescriber {
	return sync.OnceValue(func() watch.StatusDescriber { return watch.NewStatusDescriber(ctx, c.mesh()) })
}

func printWhy(ctx context.Context, c *cli, t target, f *outputFormat, status func() watch.StatusDescriber) error {
	answer, err := c.mesh().Why(ctx, t.String())
	if err != nil {
		return err
	}

	var verdict []string
	if !f.isJSON() {
		verdict = status().Describe(ctx, t.String(), answer.Events)
	}
	if len(verdict) > 0 {
		fmt.Fprint(c.out, strings.Join(verdict, "\n"), "\n\n")
	}

	hasEvents := map[string]bool{}
	for _, e := range answer.Events {
		hasEvents[e.Host()] = true
	}
	printMissingHosts(c, answer.Missing, hasEvents)
	if answer.Truncated {
		fmt.Fprintf(c.errs, "earlier causes are left out: the search has reached its limit (ganglion events)\n")
	}
	if len(answer.Events)+len(verdict) == 0 {
		return api.Errorf(api.CodeNotFound, "why %s: no event of an app, a copy or a host of this name is on record (ganglion status, ganglion hosts)", t)
	}

	if f.isJSON() {
		return c.printJSON(answer.Events)
	}
	for i, e := range answer.Events {
		if i > 0 && t.copy == "" && e.Time.Before(answer.Events[i-1].Time) {
			fmt.Fprintln(c.out) // a blank line separates another chain of causes, which began earlier
		}
		if _, err := fmt.Fprintln(c.out, eventLineForTerminal(c, e, f.isWide())); err != nil {
			return err
		}
	}
	return nil
}

// eventLineForTerminal formats an event to fit the terminal. If the event is too long for one line, its reason, or else its data, goes
// on a second line, truncated to the width.
func eventLineForTerminal(c *cli, e events.Event, wide bool) string {
	plain := cli{env: c.env} // a cli without a terminal, so that no colour codes count toward the width
	if wide || !c.outIsTerminal || c.terminalWidth() <= 0 || utf8.RuneCountInString(eventLine(&plain, e, false)) <= c.terminalWidth() {
		return eventLine(c, e, wide)
	}

	var cause struct{ Reason, Error string }
	_ = json.Unmarshal(e.Data, &cause) // invalid data has no reason
	text := eventDataText(e.Data)
	if reason := cmp.Or(cause.Reason, cause.Error); reason != "" {
		text = strconv.Quote(textfile.OneLine(reason)) // quote the reason, which may contain output of the copy
	}
	e.Data = nil
	return clip.Runes(eventLine(&plain, e, false), c.terminalWidth()) + "\n  " + clip.Runes(text, c.terminalWidth()-2)
}
