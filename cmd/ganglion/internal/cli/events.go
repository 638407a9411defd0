package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

func eventsCommand(c *cli) *cobra.Command {
	var follow bool
	var since moment
	cmd := &cobra.Command{
		Use: "events [-f] [--since TIME] [FILTER | APP | PROJECT]", Short: "Print the events of the mesh, past or live",
		Long: `Prints events from the recorders of all hosts, oldest first. FILTER is a
subject pattern as on NATS, without ganglion.<mesh>.: app.web.> or host.*.failed.
An app or a project selects the events of its copies, rollouts and reflexes.
With -f it keeps printing new events, and prints past ones only with --since.`,
		Args: checkArgs(cobra.MaximumNArgs(1)),
	}

	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new events")
	cmd.Flags().Var(&since, "since", sinceHelp+" (default: everything, with -f nothing)")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var apps []string
		if len(args) == 1 && !strings.Contains(args[0], ".") {
			sets, _ := c.mesh().Local().Sets(cmd.Context()) // if this fails, the argument is treated as a filter
			s, err := lookUpAppOrProject(sets.Apps, "events", args[0], true)
			if err != nil {
				return err
			}
			if apps = s.apps; s.app != "" && s.copy == "" {
				apps = []string{s.app}
			}
			if s.warnIfNameIsAmbiguous(c); apps != nil {
				args = nil
			}
		}

		query, err := eventQuery(follow, since, args)
		if err != nil {
			return err
		}
		query.Apps = apps
		return streamEvents(cmd.Context(), c, query, f)
	}
	return cmd
}

func eventQuery(follow bool, since moment, args []string) (client.EventOptions, error) {
	age, err := since.ageAt(time.Now())
	if err != nil {
		return client.EventOptions{}, err
	}

	query := client.EventOptions{Follow: follow, Since: age}
	if len(args) == 1 {
		if _, err := subjects.CompileFilter(args[0]); err != nil {
			return query, usagef("events: %w", err)
		}
		query.Filter = args[0]
	}
	return query, nil
}

// streamEvents prints the events of a query.
func streamEvents(ctx context.Context, c *cli, query client.EventOptions, f *outputFormat) error {
	var missing []string
	hasEvents := map[string]bool{}
	query.Missing = func(hosts []string) { missing = append(missing, hosts...) }
	defer func() { printMissingHosts(c, missing, hasEvents) }()

	shown, out := newEventDeduper(), bufio.NewWriterSize(c.out, 32<<10)
	for e, err := range c.mesh().Events(ctx, query) {
		if ctx.Err() != nil {
			break // the user interrupted
		}
		if err == nil {
			hasEvents[e.Host()] = true
			err = printEvent(c, out, e, f, shown)
		}
		if err != nil || query.Follow {
			err = cmp.Or(err, out.Flush())
		}
		if err != nil {
			return err
		}
	}

	if err := out.Flush(); err != nil {
		return err
	}
	if query.Follow && ctx.Err() == nil {
		return errors.New("follow events: the agent ended the stream; run it again with --since to go on")
	}
	return nil
}

// printMissingHosts warns about the hosts whose event logs could not be read. For a host in hasEvents, some events were
// printed anyway, so the warning is only about its latest ones.
func printMissingHosts(c *cli, hosts []string, hasEvents map[string]bool) {
	if none := slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return hasEvents[h] }); len(none) > 0 {
		fmt.Fprintf(c.errs, "events of %s are missing: they could not be asked\n", strings.Join(none, ", "))
	}
	if some := slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return !hasEvents[h] }); len(some) > 0 {
		fmt.Fprintf(c.errs, "the latest events of %s may be missing: they could not be asked\n", strings.Join(some, ", "))
	}
}

// printEvent prints one event. Text output skips duplicates. JSON output keeps them, so that no sequence number is
// missing.
func printEvent(c *cli, out io.Writer, e client.Event, f *outputFormat, shown *eventDeduper) (err error) {
	if f.isJSON() {
		_, err = fmt.Fprintf(out, "%s\n", e.JSON)
	} else if shown.markSeen(e.Event) {
		_, err = fmt.Fprintln(out, eventLine(c, e.Event, f.isWide()))
	}
	return err
}

// eventLine formats an event for people: time, NATS subject, data and recording host.
func eventLine(c *cli, e events.Event, wide bool) string {
	_, what, _ := strings.Cut(e.Kind(), ".")
	subject := strings.ReplaceAll(e.Subject, "/", ".") + "." + what
	line := fmt.Sprintf("%s  %-28s  %s", c.colour(c.outIsTerminal, dim, e.Time.Local().Format("2006-01-02 15:04:05.000")), subject, eventDataText(e.Data))
	if host := "host." + e.Host() + "."; !strings.HasPrefix(subject, host) {
		line += c.colour(c.outIsTerminal, dim, "  @"+e.Host())
	}
	if wide {
		line += fmt.Sprintf("  id=%s seq=%d revision=%d", e.ID, e.Seq, e.Revision)
		if e.CauseID != "" {
			line += " cause=" + e.CauseID
		}
		if e.Chain != "" {
			line += " chain=" + e.Chain
		}
	}
	return strings.TrimRight(line, " ")
}

// eventDataText formats an event's JSON data as key=value pairs, in their original order.
func eventDataText(data json.RawMessage) string {
	dec := json.NewDecoder(bytes.NewReader(data))
	if t, err := dec.Token(); err != nil || t != json.Delim('{') {
		return string(data)
	}

	var out []string
	for dec.More() {
		key, err := dec.Token()
		var value json.RawMessage
		if err != nil || dec.Decode(&value) != nil {
			return string(data)
		}
		text := string(value)
		var s string
		if json.Unmarshal(value, &s) == nil && text != "null" {
			text = s
			if strings.ContainsAny(s, " =\"") || s == "" || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f }) {
				text = strconv.Quote(s)
			}
		}
		out = append(out, fmt.Sprintf("%v=%s", key, text))
	}
	return strings.Join(out, " ")
}
