package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/image/source"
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
		Args:    args(cobra.ExactArgs(1)),
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		pushed, err := pushImage(cmd.Context(), c, args[0])
		if err != nil {
			return fmt.Errorf("image push: %w", err)
		}
		if f.json() {
			return c.printJSON(pushed)
		}
		fmt.Fprintln(c.out, pushed.Digest)
		return nil
	}
	return cmd
}

// imageName returns the name under which the mesh keeps an image.
func imageName(typed string) (string, error) {
	name, err := source.Name(typed)
	if err != nil || !intent.IsImageName(typed) {
		return "", usagef("%q is not the name of an image, such as shop:1.2; the image itself comes through standard input", typed)
	}
	return name, nil
}

func pushImage(ctx context.Context, c *cli, typed string) (pushed api.ImageName, err error) {
	if pushed.Name, err = imageName(typed); err != nil {
		return pushed, err
	}
	if f, ok := c.in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return pushed, usagef("the image comes through standard input: docker save %[1]s | ganglion image push %[1]s", typed)
	}
	mesh, err := meshImages(ctx, c)
	if err != nil {
		return pushed, err
	}
	if len(mesh.Architectures) == 0 {
		return pushed, errNoImageHosts
	}
	src, err := source.Stream(ctx, c.in, typed, mesh.Architectures)
	if err != nil {
		return pushed, usagef("read standard input: %w", escapedError{err})
	}
	defer src.Close()
	warnOfArchs(c, typed, src)
	im, err := newResolvedImage(pushed.Name, src.Image, src)
	if err != nil {
		return pushed, err
	}
	client, err := c.dial()
	if err != nil {
		return pushed, err
	}
	defer client.CloseIdle()
	if err := (&imagePush{cli: c, client: client}).push(ctx, im, c.errs); err != nil {
		return pushed, err
	}
	pushed.Digest = im.digest
	return pushed, client.PostOnce(ctx, "/v1/images", newKey(), pushed, &pushed)
}

func imageListCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the pushed images, and those of apps", Args: args(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		mesh, err := meshImages(cmd.Context(), c)
		if err != nil {
			return err
		}
		if f.json() {
			return c.printJSON(mesh.Images)
		}
		t := newTable("NAME", "DIGEST", "ARCHITECTURES", "KEPT FOR")
		t.whole = f.wide()
		for _, im := range mesh.Images {
			digest, kept := artifact.Digest(im.Digest).Short(), "its name"
			if f.wide() {
				digest = im.Digest
			}
			if im.App != "" {
				kept = "app " + im.App
			}
			t.row(asTyped(im.Name), digest, strings.Join(im.Architectures, ","), kept)
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

func imageRemoveCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove the name of a pushed image; apps that run it keep it", Args: args(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := imageName(args[0])
			if err != nil {
				return fmt.Errorf("image remove: %w", err)
			}
			client, err := c.dial()
			if err != nil {
				return err
			}
			defer client.CloseIdle()
			if err := client.Delete(cmd.Context(), "/v1/images/"+url.PathEscape(name), nil); err != nil {
				return err
			}
			fmt.Fprintf(c.out, "%s: removed\n", name)
			return nil
		},
	}
}
