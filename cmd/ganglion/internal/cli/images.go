package cli

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func imageCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "image", Short: "Push, list and remove container images", Args: cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usagef("ganglion image: unknown command %q; there are push, list and remove, and apply fetches images from registries", args[0])
			}
			return usagef("ganglion image: want ganglion image push NAME, list or remove NAME")
		},
	}
	cmd.AddCommand(imagePushCommand(c), imageListCommand(c), imageRemoveCommand(c))
	return cmd
}

func imagePushCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "push NAME", Short: "Push an image from standard input, and print its digest",
		Long: `Reads the output of docker save or podman save from standard input, sends the layers
that the mesh lacks, and prints the digest of the image. The mesh keeps the image
under NAME, and apply takes it for run.image = "NAME" without asking a registry.
Apps get a pushed image at their next apply.`,
		Example: "  docker save shop:1.2 | ganglion image push shop:1.2",
		Args:    checkArgs(cobra.ExactArgs(1)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if in, ok := c.in.(*os.File); ok && term.IsTerminal(int(in.Fd())) && syntax.IsImageName(args[0]) {
			return usagef("image push: the image comes through standard input: docker save %[1]s | ganglion image push %[1]s", args[0])
		}

		c.pushLog, c.showsLayers = c.errs, !f.isJSON()
		pushed, err := c.mesh().PushImage(cmd.Context(), args[0])
		if err != nil {
			return fmt.Errorf("image push: %w", err)
		}
		if f.isJSON() {
			return c.printJSON(pushed)
		}
		fmt.Fprintln(c.out, pushed.Digest)
		return nil
	}
	return cmd
}

func imageListCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the pushed images, and those of apps", Args: checkArgs(cobra.NoArgs)}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		mesh, err := c.mesh().Images(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(mesh.Images)
		}

		t := newTable("NAME", "DIGEST", "ARCHITECTURES", "KEPT FOR")
		t.noTruncate = f.isWide()
		for _, im := range mesh.Images {
			digest, kept := artifact.Digest(im.Digest).Short(), "its name"
			if f.isWide() {
				digest = im.Digest
			}
			if im.App != "" {
				kept = "app " + im.App
			} else if apps, limited := mesh.For[im.Name]; limited {
				kept = "its name, in " + cmp.Or(strings.Join(apps, ", "), "no app yet")
			}
			t.addRow(textfile.QuoteArgForMessage(im.Name), digest, strings.Join(im.Architectures, ","), kept)
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

func imageRemoveCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove the name of a pushed image; apps that run it keep it", Args: checkArgs(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := c.mesh().RemoveImage(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			fmt.Fprintf(c.out, "%s: removed\n", name)
			return nil
		},
	}
}
