package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/login/sshroot"
)

// exportAndExecScript is a shell script that exports its arguments up to "--" as variables, and runs the rest as a
// command.
const exportAndExecScript = `while [ "$1" != -- ]; do export "$1"; shift; done; shift; exec "$@"`

// recoveryHost returns the ssh destination on which recover --from runs, or "" for this machine.
func recoveryHost(ctx context.Context, c *cli) (string, error) {
	meshID, dests := c.sshHosts()
	if dests == nil {
		return c.sshDest, nil
	}
	dest, err := c.ssh().FindReachableDestination(ctx, meshID, dests)
	if err != nil {
		return "", fmt.Errorf("recover: %w; if these hosts are gone, run ganglion logout NAME and ganglion add NEW-HOST first", err)
	}
	return dest, nil
}

// runOverSSH runs recover --from on the host dest. This machine then needs no restic, and never holds the keys of the lost
// mesh. The password and the storage's environment variables are passed from this machine.
func (r *rebuildMeshCmd) runOverSSH(ctx context.Context, c *cli, dest string, yes bool) error {
	if err := r.readTimeAndPassword(ctx, c); err != nil {
		return err
	}

	s := sshroot.Script{Text: exportAndExecScript, Args: []string{"RESTIC_PASSWORD_FILE=", "RESTIC_PASSWORD=" + r.Password}, Stdout: c.out, Stderr: c.errs}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); restic.IsStorageVariable(name) && strings.Contains(r.Repository, ":") {
			s.Args = append(s.Args, variable)
		}
	}

	s.Args = append(append(s.Args, "--", "ganglion"), r.remoteArgs(yes)...)
	if c.interactive {
		s.Args, s.Stdin = append(s.Args, "--ask"), c.in
	}

	err := c.ssh().Run(ctx, dest, s)
	if exit, ok := errors.AsType[*sshroot.ExitError](err); ok { // the remote command has printed the cause
		return &exitError{code: exit.Code}
	} else if err != nil {
		return fmt.Errorf("recover at %s: %w; run the command again to go on", dest, err)
	}
	return nil
}

// remoteArgs returns the arguments that repeat this command on a host.
func (r *rebuildMeshCmd) remoteArgs(yes bool) []string {
	args := []string{"recover", "--login=local", "--from=" + r.Repository, "--timeout=" + r.timeout.String(), fmt.Sprint("--yes=", yes)}
	if r.Mesh != "" {
		args = append(args, "--mesh="+r.Mesh)
	}
	if !r.At.IsZero() {
		args = append(args, "--at="+r.At.Format(time.RFC3339))
	}
	return args
}
