package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// rebuildMeshCmd holds the flags of recover --from, which rebuilds a mesh from a backup repository.
type rebuildMeshCmd struct {
	client.RebuildRequest
	passwordFile, at string
	timeout          time.Duration
}

func (r *rebuildMeshCmd) addTo(cmd *cobra.Command) {
	cmd.Flags().StringVar(&r.Repository, "from", "", "all hosts are gone: the restic repository that has the backups of the mesh")
	cmd.Flags().StringVar(&r.passwordFile, "password-file", "", "with --from: read the repository's password from this file")
	cmd.Flags().StringVar(&r.Mesh, "mesh", "", "with --from: the mesh, as NAME or NAME@ID, if the repository has several")
	cmd.Flags().StringVar(&r.at, "at", "", "with --from: take the last backups up to this time, such as '2026-03-01 12:00' or 2h (ago)")
	durationFlag(cmd, &r.timeout, "timeout", 10*time.Minute, "how long to wait without progress")
}

func (r *rebuildMeshCmd) run(ctx context.Context, c *cli, yes bool) error {
	plan, err := r.planRebuild(ctx, c)
	if err != nil {
		return err
	}
	printRebuild(c, plan, time.Now())
	if plan.Resumes && len(plan.Copies) == 0 {
		return missingAppsError(plan)
	}

	if err := c.confirm(yes, "recover mesh "+plan.Mesh, "Recover mesh "+plan.Mesh+"?"); err != nil {
		return err
	}

	done, err := plan.Run(ctx, r.timeout)
	for _, d := range done.Restored {
		fmt.Fprintf(c.out, "%s: has its data on %s; %s\n", d.Copy, d.Host, textfile.OneLine(d.Loss))
	}
	for _, w := range done.Waiting {
		fmt.Fprintf(c.errs, "%s waits: %s\n", w.Copy, textfile.OneLine(w.Why.Error()))
	}
	if len(done.Waiting) > 0 {
		fmt.Fprintln(c.errs, "Volumes are read from the targets as they were declared. If a repository has moved, apply its backup_target with the new address.")
	}
	if done.Created != nil {
		printJoinCommand(c, *done.Created)
	}

	switch {
	case err != nil:
		return fmt.Errorf("recover mesh %s: %w; run the command again to go on", plan.Mesh, err)
	case len(done.Waiting) > 0:
		return fmt.Errorf("recover mesh %s: the data of %d of %d copies is not back, and they wait; fix the cause or join more hosts, and run the command again",
			plan.Mesh, len(done.Waiting), len(plan.Copies))
	case len(plan.Missing) > 0:
		return missingAppsError(plan)
	case len(plan.Undeclared) > 0:
		printWarnings(c, textfile.Escaped(strings.Join(plan.Undeclared, ", "))+
			" did not return, because the mesh was backed up without the apps; if they were deleted by mistake, apply them and run ganglion backup restore")
	}
	fmt.Fprintf(c.out, "Mesh %s is recovered. ganglion status shows its apps as they start.\n", plan.Mesh)
	return nil
}

// missingAppsError returns an error if apps with backups could not be restored because they were declared after the backup
// of the mesh.
func missingAppsError(plan *client.Rebuild) error {
	if len(plan.Missing) == 0 {
		return nil
	}
	return fmt.Errorf("recover mesh %s: it runs, but %s did not return, because the backup of the mesh is older than the apps; "+
		"set their secrets, apply them, and run ganglion backup restore before they take requests",
		plan.Mesh, textfile.Escaped(strings.Join(plan.Missing, ", ")))
}

// readTimeAndPassword fills in the request's time from --at, and the repository's password.
func (r *rebuildMeshCmd) readTimeAndPassword(ctx context.Context, c *cli) (err error) {
	if r.at != "" {
		if r.At, err = parseTimeOrAge(r.at, time.Now()); err != nil {
			return err
		}
	}
	r.Password, err = r.readPassword(ctx, c)
	return err
}

// planRebuild reads the repository and returns the plan. It prompts for the password and the mesh if the flags do not give
// them.
func (r *rebuildMeshCmd) planRebuild(ctx context.Context, c *cli) (plan *client.Rebuild, err error) {
	if err := r.readTimeAndPassword(ctx, c); err != nil {
		return nil, err
	}
	r.Environ = os.Environ()
	plan, err = c.mesh().PlanRebuild(ctx, r.RebuildRequest)

	choice, several := errors.AsType[*client.MeshChoiceError](err)
	if !several {
		return plan, err
	}
	if c.interactive {
		fmt.Fprintf(c.errs, "Which mesh (%s)? ", textfile.Escaped(strings.Join(choice.Meshes, ", ")))
		if _, err := fmt.Fscanln(c.stdin(), &r.Mesh); err == nil {
			return c.mesh().PlanRebuild(ctx, r.RebuildRequest)
		}
	}
	return nil, usagef("recover: %w", choice)
}

// readPassword returns the repository's password from a file, the environment or a prompt, in the same order as restic.
func (r *rebuildMeshCmd) readPassword(ctx context.Context, c *cli) (string, error) {
	named, _ := c.env("RESTIC_PASSWORD_FILE")
	if file := cmp.Or(r.passwordFile, named); file != "" {
		text, err := readlimit.File(file, readlimit.Credentials)
		if err != nil {
			return "", usagef("read the repository's password: %w", err)
		}
		return string(normalizeSecret(text)), nil // normalize it the same way as ganglion secret set did when storing it
	}

	if password, _ := c.env("RESTIC_PASSWORD"); password != "" {
		return password, nil
	}

	tty, ok := c.in.(*os.File)
	if !ok || !c.interactive {
		return "", usagef("recover: there is no terminal to ask for the repository's password; give --password-file FILE, or set RESTIC_PASSWORD")
	}
	typed, err := promptWithoutEcho(ctx, c, tty, func(t *term.Terminal) ([]byte, error) {
		line, err := t.ReadPassword("Password of the repository: ")
		if errors.Is(err, io.EOF) {
			err = errInterrupted
		}
		return []byte(line), err
	})
	return string(typed), err
}

func printRebuild(c *cli, plan *client.Rebuild, now time.Time) {
	when := func(t time.Time) string {
		return fmt.Sprintf("taken %s (%s)", state.Ago(now.Sub(t)), t.UTC().Format(time.RFC3339))
	}
	if plan.Resumes {
		fmt.Fprintf(c.out, "Mesh %s has its declarations, and they stay. Copies that wait for their data: %d\n", plan.Mesh, len(plan.Copies))
	} else {
		fmt.Fprintf(c.out, "Mesh %s returns from backup %s, %s, with its settings, packages and secrets (%d):\n",
			plan.Mesh, plan.Backup, when(plan.Taken), plan.Secrets)
		for _, ch := range plan.Changes {
			fmt.Fprintf(c.out, "+ %s %s\n", ch.Kind, textfile.Escaped(ch.Name))
		}
	}

	for _, cp := range plan.Copies {
		switch app, _, _ := strings.Cut(cp.Copy, "/"); {
		case slices.Contains(plan.Clusters, app):
			fmt.Fprintf(c.out, "%s will wait: the dump of %s needs a running cluster, so you restore it afterwards\n", cp.Copy, app)
		case cp.Target == "":
			fmt.Fprintf(c.out, "%s has no backup, and will wait\n", cp.Copy)
		case cp.Taken.IsZero():
			fmt.Fprintf(c.out, "%s has no backup in this repository; it gets its last one in %s, or will wait\n", cp.Copy, cp.Target)
		default:
			fmt.Fprintf(c.out, "%s gets its backup in %s, %s\n", cp.Copy, cp.Target, when(cp.Taken))
		}
	}

	if len(plan.Undeclared) > 0 {
		fmt.Fprintf(c.out, "These have backups but no declaration, and do not return: %s\n", textfile.Escaped(strings.Join(plan.Undeclared, ", ")))
	}
	if !plan.Resumes {
		fmt.Fprintln(c.out, "The old hosts must stay off: the new mesh writes and removes backups under the same name.")
	}
}
