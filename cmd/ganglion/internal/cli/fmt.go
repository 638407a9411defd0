package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

func fmtCommand(c *cli) *cobra.Command {
	var check bool
	cmd := &cobra.Command{
		Use: "fmt PATH…", Short: "Format HCL files: indentation, spaces, aligned values",
		Long: `Rewrites HCL files in the usual form and prints the names of those that changed. A
directory stands for its *.hcl, and - formats standard input to standard output.
Nothing but spaces changes.`,
		Args: checkArgs(cobra.MinimumNArgs(1)),
	}
	cmd.Flags().BoolVar(&check, "check", false, "change nothing; exit 1 if a file would change")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		changed := 0
		for _, path := range args {
			files, err := hclFiles(path)
			if err != nil {
				return usagef("format: %w", err)
			}
			for _, name := range files {
				differs, err := formatFile(c, name, check)
				if err != nil {
					return err
				}
				if differs {
					changed++
				}
			}
		}

		if check && changed > 0 {
			return fmt.Errorf("fmt --check: %d not in the usual form; run %s", changed, suggestCommand("fmt", "", args))
		}
		return nil
	}
	return cmd
}

// hclFiles returns the HCL files in a directory. Any other path is returned as it is.
func hclFiles(path string) ([]string, error) {
	if path == "-" || !load.IsDir(path) {
		return []string{path}, nil
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, e := range entries {
		if textfile.IsHCL(e) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("no *.hcl file in %s", path)
	}
	return files, nil
}

// formatFile formats one file, or standard input, and reports whether that changes it.
func formatFile(c *cli, name string, check bool) (differs bool, err error) {
	var src []byte
	if name == "-" {
		src, err = readlimit.All(c.stdin(), "standard input", intent.MaxIntents)
	} else {
		src, err = readlimit.File(name, intent.MaxIntents)
	}
	if err != nil {
		return false, usagef("format: %w", err)
	}

	text := src
	if _, diags := hclsyntax.ParseConfig(text, name, hcl.InitialPos); diags.HasErrors() {
		text = textfile.TrimHeredocs(src)
		if _, diags = hclsyntax.ParseConfig(text, name, hcl.InitialPos); diags.HasErrors() {
			return false, usagef("format: %s", strings.TrimSpace(load.ExplainInvalidCharacter(text, diags)[0].Error()))
		}
	}

	text = hclwrite.Format(text)
	differs = !bytes.Equal(src, text)
	switch {
	case name == "-" && !check:
		_, err = c.out.Write(text)
	case differs && name != "-":
		if fmt.Fprintln(c.out, name); !check {
			err = rewriteFile(name, text)
		}
	}
	return differs, err
}

// rewriteFile replaces the content of a file, and keeps its mode and owner.
func rewriteFile(name string, text []byte) error {
	path, err := filepath.EvalSymlinks(name)
	if err != nil {
		return fmt.Errorf("format: %w", err)
	}
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("format: %w", err)
	}
	if err := durable.Replace(path, text, info.Mode().Perm()); err != nil {
		return fmt.Errorf("format %s: %w", name, err)
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && int(owner.Uid) != os.Geteuid() {
		return os.Chown(path, int(owner.Uid), int(owner.Gid))
	}
	return nil
}
