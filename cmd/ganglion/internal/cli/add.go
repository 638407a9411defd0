package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/hostadd"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login"
)

const addLong = `Makes machines hosts of the mesh, through your own ssh, as root or with sudo. It checks
all of them first. Then it installs the package and restic on each, allows host blocks
in its agent.hcl, joins it, and waits until all are well. NAME replaces the hostname.

Without a login, the first machine creates the mesh, or names it if it is a host already,
and this machine logs in. The login remembers the destinations, and uses them for the
commands that need root on a host.

On a host of the mesh it only allows host blocks, remembers the destination, and renews
a login that has ended. If it is interrupted, run it again.`

// addCmd holds the flags and state of one run of ganglion add.
type addCmd struct {
	hostadd.Config
	cli   *cli
	login *login.Login // the login for the mesh; nil if there is none yet, or none is needed
}

func addCommand(c *cli) *cobra.Command {
	a := &addCmd{cli: c}
	cmd := &cobra.Command{
		Use: "add [NAME=][USER@]HOST…", Short: "Install ganglion on machines through ssh, and make them hosts of the mesh", Long: addLong,
		Example: `  ganglion add root@box1 root@box2 root@box3
  ganglion add box4=admin@192.0.2.4 --package ganglion_0.7.0_arm64.deb`,
		Args: checkArgs(cobra.MinimumNArgs(1)),
	}
	cmd.Flags().StringArrayVar(&a.Packages, "package", nil, "a deb or rpm of ganglion; may be repeated (default: those in dist/)")
	cmd.Flags().StringVar(&a.MeshName, "mesh", "", "add to the mesh of this login; if there is none, make both under this name")
	durationFlag(cmd, &a.Timeout, "timeout", 5*time.Minute, "how long to wait for a locked package manager, and for the hosts to be well")
	cmd.RunE = func(cmd *cobra.Command, hosts []string) error {
		if cmd.Flags().Changed("mesh") {
			if err := checkName("add", a.MeshName); err != nil {
				return err
			}
		}
		return a.run(cmd.Context(), hosts)
	}
	return cmd
}

func (a *addCmd) run(ctx context.Context, hosts []string) error {
	c := a.cli
	a.Hosts, a.SSH, a.Joined = hosts, c.ssh(), a.ensureLogin
	a.Progress = func(text string) { c.showProgress(textfile.Escaped(text)) }
	a.Done = func(text string) {
		c.showProgress("")
		fmt.Fprintln(c.out, textfile.Escaped(text))
	}
	a.Warn = func(text string) {
		c.showProgress("")
		printWarnings(c, textfile.Escaped(text))
	}

	err := a.chooseMesh(ctx)
	if err == nil {
		err = hostadd.Run(ctx, a.Config)
	}
	if err != nil && (ctx.Err() != nil || errors.Is(err, context.Canceled)) {
		return errors.New("add: interrupted; the same command goes on from here")
	}
	return err
}

// chooseMesh finds the mesh to add the hosts to, if one exists already, and stores its client and id in a.
func (a *addCmd) chooseMesh(ctx context.Context) error {
	c := a.cli
	if a.MeshName != "" {
		if c.login+c.sshDest != "" {
			return usagef("add: --mesh goes with neither --login nor --ssh")
		}
		if _, err := login.Open(c.getenv).Find(a.MeshName); err != nil {
			return usageError(login.CheckName(a.MeshName))
		}
		c.login = a.MeshName
	}

	t, err := c.agentTarget()
	switch named := c.agent != nil || t.Addr != ""; {
	case err != nil:
		return err
	case !named && t.Login != nil:
		a.login, a.Mesh = t.Login, c.mesh()
		a.MeshID, err = t.Login.MeshID()
		return err
	case !named && !login.HasLocalAgent():
		return nil
	}

	v, err := c.mesh().Version(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("add: %w; or begin another mesh with --mesh NAME", err)
	case v.Mesh == "":
		return nil
	}
	m, err := c.mesh().Mesh(ctx)
	a.MeshID, a.Mesh = m.ID, c.mesh()
	return err
}
