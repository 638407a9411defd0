package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/packages/signature"
)

// The valid arguments of "ganglion artifact policy".
const (
	policyRequired = "required"
	policyOptional = "optional"
)

func artifactSignCommand(c *cli) *cobra.Command {
	var files []string
	cmd := &cobra.Command{
		Use: "sign DIGEST --signature FILE", Short: "Submit a signature of a package to the mesh",
		Long: `Submits a signature made by minisign -S or ssh-keygen -Y sign -n ganglion. Sign
either the package itself or the digest line that ganglion artifact push prints.
The digest line works for every package, even one that no host has yet:

  ganglion artifact push ./site >site.digest
  minisign -S -m site.digest
  ganglion artifact sign $(cat site.digest) --signature site.digest.minisig

The leader accepts the signature if it is valid and the mesh trusts its key.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().StringArrayVar(&files, "signature", nil, "file with the signature (repeatable)")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		texts, err := readSignatures("sign", files)
		if err != nil {
			return err
		}
		if len(texts) == 0 {
			return usagef("sign: no signature; say --signature FILE (minisign -S, or ssh-keygen -Y sign -n %s, makes one)", signature.Namespace)
		}

		digest, err := resolveDigest(ctx, c, "sign", args[0])
		if err != nil {
			return err
		}

		var out api.SignatureResponse
		for _, text := range texts {
			if out, err = c.mesh().SignPackage(ctx, string(digest), text); err != nil {
				return err
			}
		}
		if f.isJSON() {
			return c.printJSON(out)
		}
		fmt.Fprintf(c.out, "%s: signed by %s\n", digest.Short(), strings.Join(out.SignedBy, ", "))
		return nil
	}
	return cmd
}

// readSignatures reads the files of --signature.
func readSignatures(commandName string, files []string) (texts []string, _ error) {
	for _, file := range files {
		text, err := load.SignatureFile(file)
		if err != nil {
			return nil, usagef("%s: %w", commandName, err)
		}
		texts = append(texts, text)
	}
	return texts, nil
}

func artifactTrustCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "trust NAME KEY", Short: "Trust a signing key: a minisign or ssh-ed25519 public key, or its file",
		Args: checkArgs(cobra.RangeArgs(2, 4)), // an unquoted ssh public key takes up to three arguments
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("trust", args[0]); err != nil {
			return err
		}
		text, err := readKeyArg(args[1:])
		if err != nil {
			return usagef("trust %s: %w", args[0], err)
		}
		if _, err := signature.ParseKey(text); err != nil {
			return usagef("trust %s: %w", args[0], err)
		}

		key, err := c.mesh().Trust(cmd.Context(), api.TrustRequest{Name: args[0], Key: text})
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(key)
		}
		fmt.Fprintf(c.out, "%s: %s key %s is trusted\n", key.Name, key.Kind, key.ID)
		return nil
	}
	return cmd
}

// readKeyArg returns the public key that the arguments give, either literally or as the name of a file.
func readKeyArg(words []string) (string, error) {
	if len(words) > 1 {
		return strings.Join(words, " "), nil
	}
	b, err := readlimit.File(words[0], 64<<10)
	if errors.Is(err, fs.ErrNotExist) && !strings.HasSuffix(words[0], ".pub") {
		return words[0], nil
	}
	return string(textfile.Decode(b)), err
}

func artifactDistrustCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "distrust NAME", Short: "Stop trusting a signing key; packages already accepted keep running", Args: checkArgs(cobra.ExactArgs(1))}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("distrust", args[0]); err != nil {
			return err
		}
		out, err := c.mesh().Distrust(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		fmt.Fprintf(c.out, "%s: not trusted any more\n", args[0])
		if len(out.Apps) > 0 {
			fmt.Fprintf(c.out, "It let in packages of %s: they run on, also when they are moved; "+
				"to stop an untrusted package, delete the app or apply another package\n", strings.Join(out.Apps, ", "))
		}
		return nil
	}
	return cmd
}

func artifactPolicyCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "policy [required|optional]", Short: "Show the trusted keys, or set whether packages must be signed",
		Args: checkArgs(cobra.MaximumNArgs(1)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			if args[0] != policyRequired && args[0] != policyOptional {
				return usagef("policy %q: want %s or %s", args[0], policyRequired, policyOptional)
			}
			if err := c.mesh().SetSigning(cmd.Context(), api.SigningRequest{Required: args[0] == policyRequired}); err != nil {
				return err
			}
		}

		p, err := c.mesh().Signing(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(p)
		}
		printPolicy(c, p, f.isWide())
		return nil
	}
	return cmd
}

func printPolicy(c *cli, p api.Signing, wide bool) {
	switch {
	case p.Required:
		fmt.Fprintln(c.out, "Packages must be signed by one of these keys.")
	case len(p.Keys) == 0:
		fmt.Fprintln(c.out, "Packages need no signature, and no key is trusted (ganglion artifact trust NAME KEY).")
		return
	default:
		fmt.Fprintln(c.out, "Packages need no signature; those of these keys are kept.")
	}

	head := []string{"NAME", "KIND", "ID"}
	if wide {
		head = append(head, "KEY")
	}
	t := newTable(head...)
	for _, k := range p.Keys {
		row := []string{k.Name, k.Kind, k.ID}
		if wide {
			row = append(row, k.Key)
		}
		t.addRow(row...)
	}
	c.printTable(t)
}

// signersText formats the signers of a package for a table.
func signersText(a api.Artifact) string { return orDash(strings.Join(a.SignedBy, ",")) }
