package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// maxShownGaps is how many missing parts of a debug archive the command lists.
const maxShownGaps = 10

func debugCommand(c *cli) *cobra.Command {
	var file string
	opts := client.DebugOptions{Version: c.versionText()}
	cmd := &cobra.Command{
		Use: "debug [HOST...]", Short: "Write an archive for a bug report, without secrets",
		Long: `Writes one archive (tar.gz, mode 0600) with the versions, state, recent events,
logs and profiles of the agents on all hosts, or on the named ones. It needs no
leader, and lists the hosts that do not answer.

The archive has names and addresses. It has no secrets, keys or tokens, no values
of env, no commands or URLs, and no output of programs.`,
		Args: cobra.ArbitraryArgs,
	}

	cmd.Flags().StringVar(&file, "file", "", "where to write it (default ganglion-debug-TIME.tar.gz)")
	durationFlag(cmd, &opts.CPU, "cpu", 2*time.Second, "length of each host's CPU profile; 0: none")
	durationFlag(cmd, &opts.Timeout, "timeout", 3*time.Minute, "leave out the hosts that have not answered by then")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, hosts []string) error {
		if file == "" {
			file = "ganglion-debug-" + time.Now().UTC().Format("20060102-150405") + ".tar.gz"
		}
		if err := checkDebugArgs(file, hosts); err != nil {
			return err
		}

		opts.Hosts = hosts
		var archive bytes.Buffer
		index, err := c.mesh().Debug(cmd.Context(), &archive, opts)
		c.showProgress("")
		if err != nil {
			return err
		}

		if err := durable.ReplacePrivate(file, archive.Bytes()); err != nil {
			return fmt.Errorf("debug: write %s: %w", file, err)
		}
		if f.isJSON() {
			return c.printJSON(debugResult{file, index})
		}
		printDebugResult(c, debugResult{file, index})
		return nil
	}
	return cmd
}

type debugResult struct {
	File string `json:"file"`
	client.DebugIndex
}

// checkDebugArgs validates the arguments of debug, so that a mistake is found before the hosts are asked.
func checkDebugArgs(file string, hosts []string) error {
	for _, host := range hosts {
		if strings.ContainsAny(host, "./") {
			return usagef("debug: %.80q is not a host; name the archive with --file", host)
		}
	}
	if info, err := os.Stat(file); file == "-" || err == nil && !info.Mode().IsRegular() {
		return usagef("debug: %s is not a regular file; name one with --file", file)
	}
	if _, err := os.Stat(filepath.Dir(file)); err != nil {
		return usagef("debug: write %s: %w", file, err)
	}
	return nil
}

func printDebugResult(c *cli, r debugResult) {
	for i, gap := range r.Missing {
		if i == maxShownGaps {
			printWarnings(c, fmt.Sprintf("%d more parts are missing; index.json in the archive lists them", len(r.Missing)-i))
			break
		}
		printWarnings(c, fmt.Sprintf("%s is missing: %s", strings.TrimSuffix(gap.Host+"/"+gap.File, "/"), gap.Why))
	}
	fmt.Fprintf(c.out, "%s: %d of %d hosts\n", r.File, len(r.Collected), len(r.Hosts))
}
