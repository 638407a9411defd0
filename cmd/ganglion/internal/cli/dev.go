//go:build linux

package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/webui"
)

// maxDevHosts is the most hosts that ganglion dev starts.
const maxDevHosts = 20

func devCommand(c *cli) *cobra.Command {
	var hosts int
	var stream bool
	cmd := &cobra.Command{
		Use: "dev [--hosts N] [--stream]", Short: "Run a mesh on this machine to play with, until ^C",
		Long: `Starts a mesh of N hosts on loopback, each its own process, prints the address
of its page and how to talk to it, and runs until it is interrupted. Then it ends
every copy and agent and removes every file.`,
		Args: checkArgs(cobra.NoArgs),
	}

	cmd.Flags().IntVar(&hosts, "hosts", 3, "number of hosts, 1 to 20")
	cmd.Flags().BoolVar(&stream, "stream", false, "keep events in a JetStream stream")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if hosts < 1 || hosts > maxDevHosts {
			return usagef("dev: --hosts %d: want 1 to %d", hosts, maxDevHosts)
		}
		return runDev(cmd.Context(), c, hosts, stream)
	}
	return cmd
}

func runDev(ctx context.Context, c *cli, n int, stream bool) (err error) {
	m, err := demo.NewMesh(admit.DevMesh, n)
	if err != nil {
		return fmt.Errorf("dev: %w", err)
	}
	m.Stream = stream
	defer func() {
		err = errors.Join(err, m.Close())
		if err == nil {
			fmt.Fprintln(c.out, "\nEnded; nothing is left.")
		}
	}()

	starting, cancel := context.WithTimeout(ctx, demo.StallTimeout)
	defer cancel()
	if err := m.Start(starting); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		m.PrintLogTail(c.errs, err)
		return fmt.Errorf("dev: %w", err)
	}

	hosts := m.Hosts()
	t := newTable("HOST", "MESH PORT", "NATS", "SOCKET")
	for _, h := range hosts {
		t.addRow(h.Name, hostPort("127.0.0.1", h.MeshPort), hostPort("127.0.0.1", h.NATS), h.Socket)
	}
	c.printTable(t)

	page, err := c.newDashboard(webui.Config{Client: hosts[0].Client, Write: true})
	if err != nil {
		return fmt.Errorf("dev: %w", err)
	}
	fmt.Fprintf(c.out, "\nIn a browser:\n\n  %s\n", page.URL())
	fmt.Fprintf(c.out, "\nIn another terminal:\n\n  export GANGLION_ADDR=unix://%s\n  ganglion hosts\n"+
		"\nFiles and logs are in %s. Everything ends, and is removed, with ^C.\n", hosts[0].Socket, m.Dir())
	return page.Run(ctx)
}
