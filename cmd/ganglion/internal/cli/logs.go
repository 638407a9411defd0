package cli

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// maxPart bounds how much of a line without an end is held back.
const maxPart = 64 << 10

// mostRuns is how far back --run reaches.
const mostRuns = 1000

// logsCmd is one logs command.
type logsCmd struct {
	cli    *cli
	target selection
	follow bool
	local  bool
	tail   int
	since  time.Duration
	times  bool
	only   string // a version
	runs   bool   // list the runs
	nth    int    // only this run, 1 is the latest; 0: all
	format *format
	prefix bool                    // lines begin with the name of their copy
	first  string                  // copy of the first chunk
	part   map[string][]byte       // of each copy and stream: a line that has not ended
	begun  map[string]api.LogChunk // the last chunk of each copy
	failed error
}

func logsCommand(c *cli) *cobra.Command {
	v := &logsCmd{cli: c, part: map[string][]byte{}, begun: map[string]api.LogChunk{}}
	cmd := &cobra.Command{
		Use: "logs APP[/COPY] | PROJECT [-f]", Short: "Print the output of copies, wherever they run",
		Long: `Prints the stdout and stderr of an app's copies, in the order of writing, also from
hosts that they have left. A line on stderr marks each start and end of a copy.
-f follows copies that move, and new ones; with --local it follows one copy.
One line stands for a run of NUL bytes.

--runs lists the runs of a job, or the placements of another app's copies, with
time, host and exit code. --run N prints the output of one of them.`,
		Args: args(cobra.ExactArgs(1)),
	}
	cmd.Flags().BoolVarP(&v.follow, "follow", "f", false, "keep printing new output")
	cmd.Flags().IntVarP(&v.tail, "tail", "n", 0, "only the last N lines (0: all)")
	cmd.Flags().Var((*longDuration)(&v.since), "since", "how far back, such as 10m (default: everything)")
	cmd.Flags().BoolVar(&v.times, "time", false, "print before each line when it was written")
	cmd.Flags().StringVar(&v.only, "version", "", "only the output of this version (ganglion history APP)")
	cmd.Flags().BoolVar(&v.local, "local", false, "only the copies on this host, with no leader")
	cmd.Flags().BoolVar(&v.runs, "runs", false, "list the last 20 runs, or as many as --tail says")
	cmd.Flags().IntVar(&v.nth, "run", 0, "only the output of this run; 1 is the latest")
	v.format = formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var err error
		if v.target, err = c.selectHere(cmd.Context(), "logs", args[0], v.local); err != nil {
			return err
		}
		if err := v.checkFlags(cmd.Flags().Changed("run")); err != nil {
			return err
		}
		return v.run(cmd.Context())
	}
	return cmd
}

func (v *logsCmd) checkFlags(oneRun bool) error {
	switch {
	case v.tail < 0:
		return usagef("logs: --tail %d: want a number of lines", v.tail)
	case v.since < 0:
		return usagef("logs: --since %s: want how far back, such as 10m", v.since)
	case oneRun && (v.nth < 1 || v.nth > mostRuns):
		return usagef("logs: --run %d: want a number of the list that --runs prints; 1 is the latest", v.nth)
	case v.runs && (oneRun || v.follow || v.since > 0 || v.only != ""):
		return usagef("logs: --runs prints a list, and takes no --run, --follow, --since or --version; leave out --runs to get output")
	case v.target.project != "" && (v.runs || oneRun || v.only != ""):
		return usagef("logs: --runs, --run and --version take one app of the project, as in %s/SERVICE", v.target.project)
	case oneRun && v.follow:
		return usagef("logs: --run prints past output; leave it out to follow")
	}
	return nil
}

func (v *logsCmd) run(ctx context.Context) error {
	list, err := v.copies(ctx)
	if err != nil {
		return err
	}
	v.prefix = len(list) > 1 && v.target.copy == "" || v.target.project != ""
	query := client.LogOptions{Follow: v.follow, Tail: v.tail, Since: v.since, Version: v.only}
	switch {
	case v.runs:
		return v.printRuns(ctx)
	case v.nth > 0:
		err = v.printRun(ctx, query)
	case v.target.project != "":
		err = v.print(logsOfApps(ctx, v.cli.mesh(), v.target.apps, query))
	case v.local:
		err = v.streamLocal(ctx, list, query)
	default:
		err = v.print(v.cli.mesh().Logs(ctx, v.target.String(), query))
	}
	v.flush()
	if ctx.Err() != nil {
		return nil
	}
	for _, id := range sortedKeys(v.begun) {
		v.markEnd(v.begun[id])
	}
	if err == nil {
		err = v.failed
	}
	if err == nil && v.follow {
		err = fmt.Errorf("follow logs: the agent ended the stream; run it again with --tail to go on")
	}
	return err
}

// copies lists the copies that the command is about.
func (v *logsCmd) copies(ctx context.Context) ([]topology.CopyStatus, error) {
	if v.target.project != "" {
		return nil, nil
	}
	reads := v.cli.mesh().Stale()
	list, err := v.cli.readStatus(ctx, reads, v.target.app, v.local)
	if err != nil {
		return nil, err
	}
	v.cli.printLeaderless(reads.Leaderless)
	if v.target.copy == "" {
		return list[0].Copies, nil
	}
	for _, cp := range list[0].Copies {
		if cp.ID == v.target.String() {
			return []topology.CopyStatus{cp}, nil
		}
	}
	if !v.local {
		return nil, nil // a host may have the output of a copy that is gone
	}
	return nil, api.Errorf(api.CodeNotFound, "find copy %s: app %s has no such copy (ganglion status %s)", v.target, v.target.app, v.target.app)
}

// streamLocal reads the copies of this host; only one can be followed.
func (v *logsCmd) streamLocal(ctx context.Context, list []topology.CopyStatus, query client.LogOptions) error {
	if v.follow && len(list) > 1 {
		return usagef("logs: --local -f follows one copy; name it: %s", list[0].ID)
	}
	if len(list) > 1 {
		err := v.print(v.cli.mesh().Local().Logs(ctx, v.target.app, query))
		if !isCode(err, api.CodeNotFound) { // an agent of an earlier release reads single copies
			return err
		}
	}
	for _, cp := range list {
		if err := v.print(v.cli.mesh().Local().Logs(ctx, cp.ID, query)); err != nil {
			return err
		}
	}
	return nil
}

// print prints a stream of output until it ends, or until the output takes no more.
func (v *logsCmd) print(chunks iter.Seq2[api.LogChunk, error]) error {
	for chunk, err := range chunks {
		if err != nil || !v.take(chunk) {
			return err
		}
	}
	return nil
}

// take prints one chunk. The pieces of a line are put together before it gets
// the name of its copy.
func (v *logsCmd) take(chunk api.LogChunk) bool {
	if v.format.json() {
		return v.cli.printLine(chunk) == nil
	}
	if chunk.Error != "" {
		v.miss(fmt.Errorf("read logs of %s on host %s: %s", chunk.Copy, chunk.Host, chunk.Error))
		return true
	}
	if v.first == "" {
		v.first = chunk.Copy
	}
	v.prefix = v.prefix || v.target.copy == "" && chunk.Copy != v.first // a second copy has appeared
	v.markStart(chunk)
	if !v.prefix && !v.times {
		_, err := fmt.Fprint(v.cli.out, chunk.Data)
		return err == nil
	}
	key := chunk.Copy + " " + chunk.Stream
	text := append(v.part[key], chunk.Data...)
	for {
		i := bytes.IndexByte(text, '\n')
		if i < 0 {
			break
		}
		if _, err := fmt.Fprintf(v.cli.out, "%s%s\n", v.before(chunk), text[:i]); err != nil {
			return false
		}
		text = text[i+1:]
	}
	if len(text) > maxPart {
		fmt.Fprintf(v.cli.out, "%s%s\n", v.before(chunk), text)
		text = nil
	}
	v.part[key] = append([]byte(nil), text...)
	return true
}

// before returns the prefix of a line: its time and its copy.
func (v *logsCmd) before(c api.LogChunk) string {
	text := ""
	if v.times {
		text = "-                        "
		if !c.Time.IsZero() {
			text = c.Time.Local().Format("2006-01-02 15:04:05.000") + "  "
		}
	}
	if v.prefix {
		text += c.Copy + "  "
	}
	return v.cli.colour(v.cli.outTerm, dim, text)
}

// miss records that a copy's output is unavailable. With --follow the output arrives
// later.
func (v *logsCmd) miss(err error) {
	if v.follow {
		fmt.Fprintf(v.cli.errs, "%v; trying again\n", err)
		return
	}
	v.failed = err
}

// flush prints the lines that never ended.
func (v *logsCmd) flush() {
	for _, key := range sortedKeys(v.part) {
		if id, _, _ := strings.Cut(key, " "); len(v.part[key]) > 0 {
			fmt.Fprintf(v.cli.out, "%s%s\n", v.before(v.begun[id]), v.part[key])
		}
		delete(v.part, key)
	}
}
