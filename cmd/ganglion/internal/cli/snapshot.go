package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func snapshotCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "snapshot", Short: "Save, inspect and restore the state of the mesh", Args: cobra.ArbitraryArgs}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return usagef("snapshot: say what to do: ganglion snapshot save FILE, restore FILE or inspect FILE")
		}
		return usagef("%s", unknownCommandText(cmd, args[0]))
	}
	cmd.AddCommand(snapshotSaveCommand(c), snapshotRestoreCommand(c), snapshotInspectCommand(c))
	return cmd
}

// snapshotSummary summarises a snapshot file, for text and JSON output.
type snapshotSummary struct {
	File     string    `json:"file"`
	Mesh     string    `json:"mesh"`
	MeshID   string    `json:"mesh_id"`
	Era      uint64    `json:"era"`
	Revision uint64    `json:"revision"`
	Saved    time.Time `json:"saved"`
	By       string    `json:"by"` // version of the agent that saved the snapshot
	Apps     int       `json:"apps"`
	Copies   int       `json:"copies"`
	Hosts    int       `json:"hosts"`
	Secrets  int       `json:"secrets,omitempty"`
	Keys     bool      `json:"keys"`            // whether the snapshot holds the mesh's keys
	Stale    bool      `json:"stale,omitempty"` // no leader confirmed the state; set only by ganglion snapshot save
}

func summariseSnapshot(file string, b state.Backup) snapshotSummary {
	s := b.State
	return snapshotSummary{
		File: file, Mesh: s.MeshName(), MeshID: s.MeshID(), Era: s.Era(), Revision: s.Revision(), Saved: b.Saved, By: b.By,
		Apps: len(s.Apps()), Copies: len(s.Placements()), Hosts: len(s.Hosts()), Secrets: len(state.SecretsOf(s).UserDefined()), Keys: len(s.Trust().CAKey) > 0,
	}
}

func (s snapshotSummary) String() string {
	keys := "without the mesh's keys"
	if s.Keys {
		keys = "with the mesh's keys"
	}
	if s.Secrets > 0 {
		keys = phrase.Count(s.Secrets, "secret", "secrets") + ", " + keys
	}
	return fmt.Sprintf("mesh %s (%s), era %d, revision %d, saved %s: %s, %s, %s, %s",
		s.Mesh, s.MeshID, s.Era, s.Revision, s.Saved.UTC().Format(time.RFC3339),
		phrase.Count(s.Apps, "app", "apps"), phrase.Count(s.Copies, "copy", "copies"), phrase.Count(s.Hosts, "host", "hosts"), keys)
}

func snapshotSaveCommand(c *cli) *cobra.Command {
	var withoutKeys bool
	cmd := &cobra.Command{
		Use: "save FILE", Short: "Write declarations, placements and keys to a file, without the data of apps",
		Long: `Writes the state of the mesh to FILE (mode 0600, replaced as a whole; - is
standard output, never a terminal), with the leader's observations, so that
plan --from FILE works with no agent.

On a voter the file also holds the key of the mesh's CA, the gossip key
and the key of the secrets. Anyone who reads it can add hosts to the mesh and read
all secrets: keep it like a root password. Join tokens are not in it.

Without a leader, a voter saves the state that it has, and says so.

If the mesh has secrets, a file without keys needs --without-keys.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	cmd.Flags().BoolVar(&withoutKeys, "without-keys", false, "leave out the mesh's keys")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return saveSnapshot(cmd.Context(), c, args[0], withoutKeys, f.isJSON())
	}
	return cmd
}

func saveSnapshot(ctx context.Context, c *cli, path string, withoutKeys, asJSON bool) error {
	if err := checkSnapshotTarget(c, path); err != nil {
		return err
	}

	reads := c.mesh().Stale()
	b, err := fetchSnapshot(ctx, reads)
	if err != nil {
		return err
	}
	if !withoutKeys {
		if err := addMeshKeys(ctx, c, &b); err != nil {
			return err
		}
	}

	var file bytes.Buffer
	if err := b.Write(&file); err != nil {
		return err
	}
	summary := summariseSnapshot(path, b)
	if summary.Stale = reads.Leaderless != nil; summary.Stale {
		c.printNoLeaderWarning(reads.Leaderless)
		fmt.Fprintln(c.errs, "The snapshot is saved without a leader. It can be restored, but lacks the observations for plan --from.")
	}

	if path == "-" {
		_, err := c.out.Write(file.Bytes())
		return err
	}
	if err := durable.ReplacePrivate(path, file.Bytes()); err != nil {
		return fmt.Errorf("save snapshot: %w", err)
	}

	if summary.Keys {
		can := "add hosts to the mesh"
		if summary.Secrets > 0 {
			can += " and read its secrets"
		}
		fmt.Fprintf(c.errs, "%s holds the keys of mesh %s: anyone who reads it can %s; keep it like a root password\n", path, summary.Mesh, can)
	}
	if asJSON {
		return c.printJSON(summary)
	}
	fmt.Fprintf(c.out, "%s: %s\n", path, summary)
	return nil
}

// checkSnapshotTarget refuses to write a snapshot to a terminal, or to a path that is not a regular file.
func checkSnapshotTarget(c *cli, path string) error {
	if path == "-" {
		if f, ok := unchecked(c.out).(*os.File); ok && term.IsTerminal(int(f.Fd())) {
			return usagef("save snapshot: it holds keys and is not for terminals; name a file, or send it on to another program")
		}
		return nil
	}
	info, err := os.Stat(path)
	switch {
	case err == nil && !info.Mode().IsRegular():
		return usagef("save snapshot: %s is not a regular file; name one, or - for the standard output", path)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("save snapshot: %w", err)
	}
	return nil
}

// fetchSnapshot asks the mesh for a snapshot, and parses it as a restore would.
func fetchSnapshot(ctx context.Context, staleReader *client.Stale) (state.Backup, error) {
	snap, err := staleReader.Snapshot(ctx)
	if err != nil {
		return state.Backup{}, err
	}
	return state.ReadBackup(bytes.NewReader(snap.Data))
}

// addMeshKeys adds the mesh's keys to a snapshot, if the agent has them and the caller may read them. Missing keys are an
// error only if the mesh has secrets.
func addMeshKeys(ctx context.Context, c *cli, b *state.Backup) error {
	keys, err := wire.SnapshotKeys(ctx, c.mesh())
	hasSecrets := state.SecretsOf(b.State).Len() > 0
	if isCode(err, api.CodeRejected) || isCode(err, api.CodeDenied) {
		if hasSecrets {
			return fmt.Errorf("save snapshot: %w; without the keys a new mesh cannot read the secrets in the file, so that needs --without-keys", err)
		}
		fmt.Fprintf(c.errs, "saved without the keys of the mesh (%v): the file restores a running mesh, not one that lost all its voters\n", err)
		return nil
	}
	if err != nil {
		return err
	}

	if !hasSecrets {
		keys.Keys.SecretKeys = nil // the file has nothing that they decrypt
	}
	b.State, err = b.State.WithKeys(keys.Keys)
	return err
}

// readSnapshot reads a file that snapshot save wrote, and also returns its bytes. The path "-" is standard input.
func readSnapshot(c *cli, path string) (state.Backup, []byte, error) {
	in := c.stdin()
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return state.Backup{}, nil, usagef("read snapshot: %w", err)
		}
		defer f.Close()
		in = f
	}
	var file bytes.Buffer
	b, err := state.ReadBackup(io.TeeReader(in, &file))
	if err != nil {
		return b, nil, usagef("%s: %w", path, err)
	}
	return b, file.Bytes(), nil
}

func snapshotRestoreCommand(c *cli) *cobra.Command {
	var yes, newMesh bool
	var packages string
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Restore the declarations in a snapshot",
		Long: `Restores the declarations in FILE to the mesh that it was saved from, in a new era.
This works like an apply of all of them, and removes those added since. Apps
go back by their own update rules. Copies that already match FILE are not touched.
Deleted apps return to the hosts they were on.

The roster, drains, join tokens, keys and existing secrets stay as they are now.
Deleted secrets return. With --new-mesh, FILE may be of another mesh: its apps and
secrets are declared here, without their data and packages. Copies that had data wait.

Restore shows the changes and asks first; without a terminal it needs --yes. It
returns when the change is committed, and ganglion status shows the progress.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&newMesh, "new-mesh", false, "allow a snapshot of another mesh")
	cmd.Flags().StringVar(&packages, "packages", "", "push the packages in this directory, from a backup of the mesh")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return restoreSnapshot(cmd.Context(), c, args[0], packages, client.RestoreOptions{NewMesh: newMesh}, yes, f.isJSON())
	}
	return cmd
}

func restoreSnapshot(ctx context.Context, c *cli, path, packages string, o client.RestoreOptions, yes, asJSON bool) error {
	operation := "restore " + path
	if !yes && (!c.interactive || path == "-") {
		c.interactive = false // standard input is the snapshot, or is not a terminal
		return c.confirm(yes, operation, "")
	}

	b, file, err := readSnapshot(c, path)
	if err != nil {
		return err
	}
	o.Check = true
	resp, err := c.mesh().Restore(ctx, bytes.NewReader(file), o)
	if err != nil {
		return err
	}

	summary := summariseSnapshot(path, b)
	if !asJSON {
		fmt.Fprintln(c.out, summary)
		printChanges(c, resp.Changes)
		printKeptData(c.out, resp.Data)
	}
	for _, v := range resp.Parted {
		fmt.Fprintln(c.errs, textfile.Escaped(v.DescribeHiddenFiles())+"; the files stay on their hosts")
	}
	if o.NewMesh {
		printNotInSnapshot(c, b.State.ToRestoreCommand().Apps, packages != "")
	}
	for _, name := range resp.LostSecrets {
		fmt.Fprintf(c.errs, "secret %s is lost: neither %s nor this mesh has its key; its apps wait for ganglion secret set %s\n", name, path, name)
	}

	if err := c.confirm(yes, operation, fmt.Sprintf("Take mesh %s back to that?", summary.Mesh)); err != nil {
		return err
	}
	if packages != "" {
		n, err := c.mesh().RestorePackages(ctx, packages)
		if err != nil {
			return fmt.Errorf("%s: %w", operation, err)
		}
		fmt.Fprintf(c.errs, "packages pushed from %s: %d\n", packages, n)
	}

	o.Check = false
	if resp, err = c.mesh().Restore(ctx, bytes.NewReader(file), o); err != nil {
		return err
	}
	if asJSON {
		return c.printJSON(resp)
	}
	fmt.Fprintf(c.out, "mesh %s: restored, at revision %d\n", summary.Mesh, resp.Revision)
	return nil
}

// printNotInSnapshot lists the app data and the packages that a restore into a new mesh lacks, because snapshots do not
// contain them.
func printNotInSnapshot(c *cli, apps []state.App, hasPackages bool) {
	for _, a := range apps {
		for _, h := range a.Homes {
			id := topology.CopyKey{App: a.Spec.Name, N: h.N}
			next := fmt.Sprintf("it waits for ganglion move %s HOST --restore, or --empty", id)
			if a.Spec.DumpPort() != "" {
				next = fmt.Sprintf("it waits for ganglion move %s HOST --empty; once all copies run: ganglion backup restore %s", id, id.App)
			} else if _, saved := a.Spec.Backup(); saved {
				next = "it waits for ganglion backup restore " + id.String()
			} else if a.Spec.BeginsEmpty() {
				next = "it begins empty"
			}
			if h.Checkpoint.Filled != "" {
				fmt.Fprintf(c.errs, "the data of %s was on %s and is not in the snapshot; %s\n", id, h.Host, next)
			}
		}
		// a package at a URL needs no warning, because hosts download it themselves
		if run := a.Spec.Run; !hasPackages && (run.Image != "" || len(a.Spec.Sources()) > 0 || strings.HasPrefix(run.Artifact, "sha256:")) {
			fmt.Fprintf(c.errs, "the package or image of %s is not in the snapshot; apply the app's file again\n", a.Spec.Name)
		}
	}
}

func snapshotInspectCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "inspect FILE", Short: "Check a snapshot and list its content", Args: checkArgs(cobra.ExactArgs(1))}

	f := formatFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		b, _, err := readSnapshot(c, args[0])
		if err != nil {
			return err
		}

		line := summariseSnapshot(args[0], b)
		if f.isJSON() {
			return c.printJSON(line)
		}
		fmt.Fprintf(c.out, "%s: %s\n", args[0], line)
		for _, a := range b.State.Apps() {
			fmt.Fprintf(c.out, "  %s  %s  version %s  %s\n",
				a.Spec.Name, a.Spec.Kind(), a.Version, phrase.Count(len(b.State.PlacementsOf(a.Spec.Name)), "copy", "copies"))
		}
		return nil
	}
	return cmd
}
