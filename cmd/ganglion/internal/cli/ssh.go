package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/internal/front/sshroot"
)

// ssh returns the connections of this command. None is made before its first use.
func (c *cli) ssh() *sshroot.Pool {
	if c.sshPool != nil {
		return c.sshPool
	}
	c.sshPool = &sshroot.Pool{Notify: c.printHostNotice}
	if tty, ok := c.in.(*os.File); ok && c.asks {
		c.sshPool.Ask = func(ctx context.Context, prompt string) (string, error) {
			c.progress("")
			typed, err := askHidden(ctx, c, tty, func(t *term.Terminal) ([]byte, error) {
				line, err := t.ReadPassword(prompt)
				return []byte(line), err
			})
			if errors.Is(err, io.EOF) || errors.Is(err, errInterrupted) {
				err = context.Canceled
			}
			return string(typed), err
		}
	}
	return c.sshPool
}

// useSSHFlag makes the agent at --ssh the one of this command.
func (c *cli) useSSHFlag(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("ssh") {
		return nil
	}
	if c.login != "" {
		return usagef("--ssh and --login exclude each other")
	}
	if err := sshroot.CheckDestination(c.sshDest); err != nil {
		return usagef("--ssh: %w", err)
	}
	c.agent = c.ssh().Agent(c.sshDest)
	return nil
}

// sshHosts returns the mesh of the login in use, and a function that lists its destinations without
// those of some hosts. The function is nil unless ganglion add has given the login a destination.
func (c *cli) sshHosts(without ...string) (meshID string, dests func() []string) {
	t, err := c.target()
	if err != nil || c.agent != nil || t.Addr != "" || t.Login == nil || len(t.Login.SSH) == 0 {
		return "", nil
	}
	if meshID, err = t.Login.MeshID(); err != nil { // the client reports it
		return "", nil
	}
	return meshID, func() []string { return t.Login.Destinations(without...) }
}

// asRoot returns the way to the socket of any of sshHosts, or nil.
func (c *cli) asRoot(without ...string) http.RoundTripper {
	meshID, dests := c.sshHosts(without...)
	if dests == nil {
		return nil
	}
	return c.ssh().Transport(meshID, dests)
}
