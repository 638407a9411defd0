package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// natsProbeTimeout is how long a NATS server may take to accept a connection from this machine.
const natsProbeTimeout = 2 * time.Second

func natsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "nats", Short: "Print the NATS URLs of the events, and a command that subscribes", Args: checkArgs(cobra.NoArgs),
		Example: `  eval "$(ganglion nats --command)"`,
	}

	f := formatFlag(cmd)
	only := cmd.Flags().Bool("command", false, "print the command for the nats tool in place of the URLs")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		n, err := c.mesh().NATS(cmd.Context())
		if err != nil {
			return err
		}

		seen := map[string]bool{}
		n.URLs = slices.DeleteFunc(n.URLs, func(u string) bool {
			again := seen[u]
			seen[u] = true
			return again
		})

		line, advice, noLine := natsSubscribeCommand(cmd.Context(), c, n)
		if f.isJSON() {
			return c.printJSON(struct {
				api.NATS
				Command string `json:"command,omitempty"`
			}{n, line})
		}
		switch {
		case len(n.URLs) == 0 || *only && noLine != nil:
			return noLine
		case *only:
			fmt.Fprintln(c.out, line)
			printNotes(c, advice)
			return nil
		}

		fmt.Fprintln(c.out, strings.Join(n.URLs, "\n"))
		notes := append([]string{n.Note}, advice...)
		if noLine != nil {
			notes = append(notes, noLine.Error(), "subscribe to "+n.Subjects)
		}
		for _, note := range slices.DeleteFunc(notes, func(note string) bool { return note == "" }) {
			fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, textfile.OneLine(note)))
		}
		if noLine == nil {
			fmt.Fprintf(c.errs, "%s\n\n  %s\n", c.colour(c.errIsTerminal, dim, "subscribe with the nats tool:"), line)
		}
		return nil
	}
	return cmd
}

// natsSubscribeCommand returns a shell command that subscribes to all events that the caller may read, using the standard
// nats tool. advice lists the steps that the user must take first.
func natsSubscribeCommand(ctx context.Context, c *cli, n api.NATS) (line string, advice []string, err error) {
	var flags []string
	file := func(flag, path string) {
		if abs, err := filepath.Abs(path); err == nil && path != "" {
			flags = append(flags, flag, abs)
		}
	}

	urls := n.URLs
	switch {
	case len(urls) == 0:
		return "", nil, errors.New("list NATS servers: none is known to this agent at the moment; " +
			"events stay on the hosts (ganglion events) and are published when one is")
	case len(n.Patterns) == 0:
		return "", nil, errors.New("make a command for the nats tool: the token covers no app yet; apply one first")
	case !n.Embedded:
		urls, advice = withoutUserInfo(urls), []string{
			"the servers are your own: if they ask for a password or a token, set NATS_USER and NATS_PASSWORD, or NATS_TOKEN",
		}
		file("--tlsca", n.CAFile)
		file("--creds", n.CredsFile)
	case n.Access == api.NATSOpen:
		urls, flags = urls[:1], []string{"--no-context"}
	case n.Access == api.NATSByCertificate:
		target, err := c.agentTarget()
		if err != nil {
			return "", nil, err
		}
		flags = []string{"--no-context"}
		for i, flag := range []string{"--tlscert", "--tlskey", "--tlsca"} {
			file(flag, target.Files[i])
		}
		if open := reachableURLs(ctx, urls); len(open) > 0 {
			urls = open
		} else {
			advice = []string{"no NATS server answers from here: open the port of these URLs in the voters' firewalls; behind a NAT, forward it and log in at a voter"}
		}
	default:
		return "", nil, errors.New("make a command for the nats tool: this host has no NATS port for its programs; run ganglion login, or use another host")
	}

	words := slices.Concat([]string{"nats", "sub", "-s", strings.Join(urls, ",")}, flags, n.Patterns)
	return shellquote.Join(words...), advice, nil
}

// withoutUserInfo removes the user names from NATS URLs, because the nats tool would send them as tokens.
func withoutUserInfo(urls []string) []string {
	urls = slices.Clone(urls)
	for i, text := range urls {
		if u, err := url.Parse(text); err == nil {
			u.User = nil
			urls[i] = u.String()
		}
	}
	return urls
}

// reachableURLs returns the NATS URLs that accept a connection from this machine. The nats tool would wait for each of the
// others in turn.
func reachableURLs(ctx context.Context, urls []string) []string {
	open := make([]string, len(urls))
	var probes sync.WaitGroup
	for i, text := range urls {
		probes.Go(func() {
			u, err := url.Parse(text)
			if err != nil {
				return
			}
			if conn, err := (&net.Dialer{Timeout: natsProbeTimeout}).DialContext(ctx, "tcp", u.Host); err == nil {
				open[i] = text
				conn.Close()
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(open, func(u string) bool { return u == "" })
}
