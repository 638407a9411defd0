package cli

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/webui"
)

// uiCmd holds the flags of one run of ganglion ui.
type uiCmd struct {
	cli       *cli
	dashboard webui.Config
	tunnel    sshTunnel
	noBrowser bool
}

func uiCommand(c *cli) *cobra.Command {
	u := &uiCmd{cli: c}
	cmd := &cobra.Command{
		Use: "ui [--host HOST] [--write]", Aliases: []string{"dashboard"}, Short: "Show the mesh in a browser: troubles, apps, hosts, events",
		Long: `Serves the dashboard of the mesh on 127.0.0.1 and opens it, until it is interrupted.
The dashboard has the rights that you have at the agent's socket. Its address holds a
code that opens it once; the next address is printed when that one is used.`,
		Args: checkArgs(cobra.NoArgs),
	}

	cmd.Flags().StringVar(&u.tunnel.host, "host", "", "reach the agent of this host through ssh: h1, root@h1")
	cmd.Flags().StringVar(&u.tunnel.socket, "socket", client.DefaultSocket, "with --host: the agent's socket there")
	cmd.Flags().BoolVar(&u.dashboard.Write, "write", false, "let the dashboard restart, stop, start, roll back and thaw")
	cmd.Flags().Uint16Var(&u.dashboard.Port, "port", 0, "the port of the dashboard (default: any free one)")
	cmd.Flags().BoolVar(&u.noBrowser, "no-browser", false, "only print the address")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("host") {
			return u.tunnel.run(cmd.Context(), c, u.serveDashboard)
		}
		if cmd.Flags().Changed("socket") {
			return usagef("ui: --socket needs --host; GANGLION_ADDR picks an agent on this machine")
		}
		if err := checkAgentInMesh(cmd.Context(), c.mesh()); err != nil {
			return err
		}
		return u.serveDashboard(cmd.Context(), c.mesh())
	}
	return cmd
}

// agentCheckTimeout is how long checkAgentInMesh waits for the agent's answer.
const agentCheckTimeout = 20 * time.Second

// checkAgentInMesh checks that the agent answers and belongs to a mesh.
func checkAgentInMesh(ctx context.Context, mesh *client.Client) error {
	defer mesh.Close()
	ctx, cancel := context.WithTimeout(ctx, agentCheckTimeout)
	defer cancel()
	_, err := mesh.Local().Freeze(ctx) // a cheap request that needs mesh membership but no leader
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("ask the agent: no answer within %s; it hangs, or its host is overloaded", agentCheckTimeout)
	}
	return err
}

func (u *uiCmd) serveDashboard(ctx context.Context, mesh *client.Client) error {
	u.dashboard.Client = mesh
	page, err := u.cli.newDashboard(u.dashboard)
	if err != nil {
		return fmt.Errorf("ui: %w; choose another --port", err)
	}

	fmt.Fprintln(u.cli.out, page.URL())
	if u.dashboard.Write {
		fmt.Fprintln(u.cli.errs, "The address opens the dashboard once. The dashboard may change the mesh. ^C ends it.")
	} else {
		fmt.Fprintln(u.cli.errs, "The address opens the dashboard once. The dashboard is read-only; --write allows changes. ^C ends it.")
	}
	if !u.noBrowser {
		u.cli.openBrowser(page.URL())
	}
	return page.Run(ctx)
}

// newDashboard returns a dashboard server. Each of its URLs works once, so it prints the next URL whenever one is used.
func (c *cli) newDashboard(cfg webui.Config) (*webui.Server, error) {
	cfg.Used = func(next string) { fmt.Fprintln(c.errs, "A browser has opened the dashboard. For another one:", next) }
	return webui.New(cfg)
}

// openBrowser opens a URL in the user's browser, if this machine has a desktop. The URL is already printed, so a failure
// needs no message.
func (c *cli) openBrowser(url string) {
	program := c.getenv("BROWSER")
	switch {
	case program != "":
	case runtime.GOOS == "darwin":
		program = "open"
	case c.getenv("DISPLAY") != "" || c.getenv("WAYLAND_DISPLAY") != "":
		program = "xdg-open"
	default:
		return
	}

	cmd := exec.Command(program, url)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // ^C must not end the browser
	if cmd.Start() == nil {
		go cmd.Wait() //nolint:errcheck // it only reaps; the browser may outlive this command
	}
}
