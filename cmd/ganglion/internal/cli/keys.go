package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const rotateLong = `Replace the key that encrypts gossip. Do it after removing a host that you do not
trust: that host knows the old key, and does not get the new one.

Hosts install the new key, use it, and then retire the old one. Each phase waits for
all hosts that are reachable. A host that is away fetches the key when it is back.

The mesh completes a rotation without this command. If one is under way, the
command waits for its end and then begins another.`

func keysCommand(c *cli) *cobra.Command {
	cmd := keysStatusCommand(c)
	cmd.Use, cmd.Short, cmd.Args = "keys", "Show the keys and certificates of hosts; rotate the gossip key", cobra.ArbitraryArgs
	status := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return usagef("%s", unknownCommandText(cmd, args[0]))
		}
		return status(cmd, args)
	}
	cmd.AddCommand(keysStatusCommand(c), keysRotateCommand(c))
	return cmd
}

func keysStatusCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "status", Short: "Show which hosts have the gossip key, and when their certificates end", Args: checkArgs(cobra.NoArgs)}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		st, err := c.mesh().Keys(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(st)
		}

		fmt.Fprintln(c.out, gossipKeyStatusLine(st))
		t := newTable("HOST", "GOSSIP KEY", "CERTIFICATE ENDS")
		for _, h := range st.Hosts {
			ends := ""
			if !h.CertificateEnds.IsZero() {
				ends = h.CertificateEnds.Format(time.DateOnly)
			}
			t.addRow(h.Host, hostKeyStateText(h), orDash(ends))
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

// gossipKeyStatusLine describes the state of the gossip key, and of its rotation if one is under way.
func gossipKeyStatusLine(st api.KeyStatus) string {
	line := fmt.Sprintf("Gossip key %d is in use", st.Generation)
	switch st.Phase {
	case topology.GossipInstall:
		line = fmt.Sprintf("Gossip key %d is being installed", st.Generation)
	case topology.GossipUse:
		line = fmt.Sprintf("Gossip key %d is taken into use, and key %d is still accepted", st.Generation, st.Generation-1)
	case topology.GossipSteady:
	}
	if st.Waiting != "" {
		line += ": " + st.Waiting
	}
	return line
}

func hostKeyStateText(h api.HostKeys) string {
	words := "behind"
	switch {
	case h.Current:
		words = "current"
	case h.CertificateEnds.IsZero():
		words = "unknown"
	}
	if h.Away {
		words += ", away"
	}
	return words
}

func keysRotateCommand(c *cli) *cobra.Command {
	var detach bool
	var timeout time.Duration
	cmd := &cobra.Command{Use: "rotate", Short: "Replace the gossip key on all hosts", Long: rotateLong, Args: checkArgs(cobra.NoArgs)}
	cmd.Flags().BoolVar(&detach, "detach", false, "return when the rotation has begun")
	durationFlag(cmd, &timeout, "timeout", 10*time.Minute, "how long to wait until it is done")

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
		defer cancel()
		st, err := rotateKey(ctx, c, detach)
		switch {
		case err != nil:
			return err
		case f.isJSON():
			return c.printJSON(st)
		case detach:
			fmt.Fprintf(c.out, "the rotation to gossip key %d has begun (ganglion keys status)\n", st.Generation)
		default:
			fmt.Fprint(c.out, rotationSummary(st))
		}
		return nil
	}
	return cmd
}

// rotateKey rotates the gossip key. It never just joins a rotation that is under way, because a host that was removed
// during that rotation knows its new key.
func rotateKey(ctx context.Context, c *cli, detach bool) (api.KeyStatus, error) {
	st, err := c.mesh().Keys(ctx)
	if err == nil && st.Phase != topology.GossipSteady && !detach {
		fmt.Fprintf(c.errs, "the rotation to gossip key %d is under way; another begins after it\n", st.Generation)
		_, err = awaitRotation(ctx, c, st, "run ganglion keys rotate again")
	}
	if err != nil {
		return st, err
	}

	begun, err := c.mesh().RotateKey(ctx)
	if err != nil || detach {
		return begun, err
	}
	return awaitRotation(ctx, c, begun, "the rotation goes on (ganglion keys status)")
}

// awaitRotation waits until the gossip key rotation that the given status describes is complete on all reachable hosts.
// After a timeout, advice is appended to the error message.
func awaitRotation(ctx context.Context, c *cli, last api.KeyStatus, advice string) (api.KeyStatus, error) {
	defer c.showProgress("")
	for generation := last.Generation; last.Generation == generation && (last.Phase != topology.GossipSteady || last.Waiting != ""); {
		c.showProgress(gossipKeyStatusLine(last))
		if !sleep.For(ctx, 200*time.Millisecond) {
			return last, fmt.Errorf("rotate gossip key: not done yet: %s; %s", gossipKeyStatusLine(last), advice)
		}
		st, err := c.mesh().Keys(ctx)
		if err == nil {
			last = st
		} else if ctx.Err() == nil && !client.Transient(err) {
			return last, err
		}
	}
	return last, nil
}

// rotationSummary describes a completed rotation of the gossip key, and names the hosts that still lack the key.
func rotationSummary(st api.KeyStatus) string {
	var away []string
	for _, h := range st.Hosts {
		if !h.Current {
			away = append(away, h.Host)
		}
	}

	text := fmt.Sprintf("gossip key %d is in use on %d of %d hosts, and key %d is refused\n",
		st.Generation, len(st.Hosts)-len(away), len(st.Hosts), st.Generation-1)
	if len(away) > 0 {
		text += "these hosts fetch it when they are back: " + strings.Join(away, ", ") + "\n"
	}
	return text
}
