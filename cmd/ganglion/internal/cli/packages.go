package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

func artifactCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "artifact", Aliases: []string{"package"}, Short: "Push, list, remove and sign packages (also: ganglion package)",
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usagef("ganglion artifact: unknown command %q; there are push, list, remove, prune, sign, trust, distrust and policy", args[0])
			}
			return usagef("ganglion artifact: want ganglion artifact push PATH, list, remove DIGEST, prune, sign DIGEST, trust NAME KEY, distrust NAME or policy")
		},
		Args: cobra.ArbitraryArgs,
	}
	cmd.AddCommand(artifactPushCommand(c), artifactListCommand(c), artifactRemoveCommand(c), artifactPruneCommand(c),
		artifactSignCommand(c), artifactTrustCommand(c), artifactDistrustCommand(c), artifactPolicyCommand(c))
	return cmd
}

func artifactPushCommand(c *cli) *cobra.Command {
	var files []string
	cmd := &cobra.Command{
		Use: "push PATH", Short: "Push a file or directory, and print its digest",
		Long: `Pushes a package and prints its digest, for use in run.artifact. An archive (tar,
tar.gz, tar.zst, zip) is pushed as it is; a directory, jar or plain file is packed.
It exits with 0 when two voters have the package, or all hosts if there are fewer.

Signatures beside it, PATH.minisig and PATH.sig, go with it.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringArrayVar(&files, "signature", nil, "file with a signature that must be valid (repeatable)")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		texts, err := readSignatures("push", files)
		if err != nil {
			return err
		}
		pushed, err := c.mesh().PushPackage(ctx, args[0], texts...)
		if err != nil {
			return err
		}

		if f.isJSON() {
			return c.printJSON(pushed)
		}
		fmt.Fprintln(c.out, pushed.Digest)
		return nil
	}
	return cmd
}

func artifactListCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the packages of the mesh, with their hosts and apps", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := c.mesh().Packages(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(list)
		}

		t := newTable("DIGEST", "NAME", "SIZE", "HOSTS", "SIGNED BY", "APPS")
		t.noTruncate = f.isWide()
		for _, a := range list {
			digest, hosts := artifact.Digest(a.Digest).Short(), fmt.Sprint(len(a.Hosts))
			if f.isWide() {
				digest, hosts = a.Digest, orDash(strings.Join(a.Hosts, ","))
			}
			t.addRow(digest, orDash(a.Name), bytesize.Binary(a.Size), hosts, signersText(a), orDash(strings.Join(a.Apps, ",")))
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

func artifactRemoveCommand(c *cli) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{Use: "remove DIGEST", Short: "Remove a package that no app names from all hosts", Args: checkArgs(cobra.ExactArgs(1))}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		digest, err := resolveDigest(ctx, c, "remove", args[0])
		if err != nil {
			return err
		}
		if err := c.confirm(yes, "remove "+args[0], fmt.Sprintf("Remove package %s from all hosts?", digest.Short())); err != nil {
			return err
		}
		if err := c.mesh().RemovePackage(ctx, string(digest)); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "%s: removed\n", digest.Short())
		return nil
	}
	return cmd
}

func artifactPruneCommand(c *cli) *cobra.Command {
	var yes bool
	var req api.ArtifactPrune
	cmd := &cobra.Command{
		Use: "prune", Short: "Free disk space: remove earlier versions and unused packages",
		Long: `Removes from all hosts the packages and images that no app uses, those of earlier
versions, and unpacked files that nothing runs from. A rollback to a removed version
is refused until you apply its files again.

These stay: versions that run or that a rollout needs, images pushed under a name, and,
without --all, the version that ganglion rollback goes to by default.`,
		Args: checkArgs(cobra.NoArgs),
	}
	cmd.Flags().BoolVar(&req.All, "all", false, "also remove the version that rollback goes to by default")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := c.confirm(yes, "prune packages", "Remove unused packages and those of earlier versions from all hosts?"); err != nil {
			return err
		}
		hosts, err := c.mesh().PrunePackages(cmd.Context(), req)
		if err != nil {
			return err
		}

		var failed []error
		for _, h := range hosts {
			if h.Error != "" {
				failed = append(failed, fmt.Errorf("prune packages on %s: %s", h.Host, h.Error))
			} else if !f.isJSON() {
				fmt.Fprintf(c.out, "%s: %s freed\n", h.Host, bytesize.Binary(h.Freed))
			}
		}

		if f.isJSON() {
			failed = append(failed, c.printJSON(hosts))
		}
		return errors.Join(failed...)
	}
	return cmd
}

// resolveDigest parses a package digest, or expands a shortened one as artifact list prints it.
func resolveDigest(ctx context.Context, c *cli, commandName, s string) (artifact.Digest, error) {
	d, err := artifact.ParseDigest(s)
	if err == nil {
		return d, nil
	}
	if !strings.HasPrefix(s, "sha256:") || len(s) < len("sha256:")+8 {
		return "", usagef("%s: %w, or the first 8 of them", commandName, err)
	}

	list, err := c.mesh().Packages(ctx)
	if err != nil {
		return "", err
	}

	found := ""
	for _, a := range list {
		if strings.HasPrefix(a.Digest, s) {
			if found != "" {
				return "", usagef("%s: several packages begin with %s; write more digits", commandName, s)
			}
			found = a.Digest
		}
	}
	if found == "" {
		return "", errors.New(commandName + " " + s + ": no host has such a package (ganglion artifact list)")
	}
	return artifact.Digest(found), nil
}
