package cli

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// maxPartialLine is how many bytes of an unterminated log line are buffered before they are printed anyway.
const maxPartialLine = 64 << 10

// maxRunNumber is the highest number that logs --run accepts.
const maxRunNumber = 1000

// logsCmd holds the flags and the output state of one run of ganglion logs.
type logsCmd struct {
	cli          *cli
	target       appSelection
	follow       bool
	local        bool
	tail         int
	since, until moment
	grep         string
	showTimes    bool
	version      string // print only the output of this app version
	runs         bool   // --runs: list the app's runs instead of printing output
	requests     bool   // --requests: list the requests of the ingress instead of printing output
	runNumber    int    // print only this run, where 1 is the latest; 0: all runs
	format       *outputFormat
	showCopyName bool                    // lines begin with the name of their copy
	firstCopy    string                  // the copy that sent the first chunk
	partialLines map[string][]byte       // the unterminated line of each copy and stream
	lastChunks   map[string]api.LogChunk // the last chunk of each copy
	readErr      error
	batch        []byte // the lines of one chunk, for one write
}

func logsCommand(c *cli) *cobra.Command {
	v := &logsCmd{cli: c, partialLines: map[string][]byte{}, lastChunks: map[string]api.LogChunk{}}
	cmd := &cobra.Command{
		Use: "logs APP[/COPY] | PROJECT [-f]", Short: "Print the output of copies, wherever they run",
		Long: `Prints the stdout and stderr of an app's copies, in the order of writing, also from
hosts that they have left. A line on stderr marks each start and end of a copy.
-f follows copies that move, and new ones; with --local it follows one copy.
One line stands for a run of NUL bytes.

--grep searches all output that the hosts keep, and --tail then counts matching
lines. A time of day is the last such moment in your time zone.

--runs lists the runs of a job, or the placements of another app's copies, with
time, host and exit code. --run N prints the output of one of them. With
--grep, --since or --until, the list has only the runs that match.

--requests lists the last 1000 requests to the routes of an app, from all hosts,
with the X-Request-Id that the copy and the client got. --grep then matches the
id, the status or the path.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().BoolVarP(&v.follow, "follow", "f", false, "keep printing new output")
	cmd.Flags().IntVarP(&v.tail, "tail", "n", 0, "only the last N lines (0: all)")
	cmd.Flags().StringVar(&v.grep, "grep", "", "only the lines that match this regular expression (RE2)")
	cmd.Flags().Var(&v.since, "since", sinceHelp+" (default: everything)")
	cmd.Flags().Var(&v.until, "until", "up to this time, written as for --since")
	cmd.Flags().BoolVar(&v.showTimes, "time", false, "print before each line when it was written")
	cmd.Flags().StringVar(&v.version, "version", "", "only the output of this version (ganglion history APP)")
	cmd.Flags().BoolVar(&v.local, "local", false, "only the copies on this host")
	cmd.Flags().BoolVar(&v.runs, "runs", false, "list the last 20 runs, or as many as --tail says")
	cmd.Flags().IntVar(&v.runNumber, "run", 0, "only the output of this run; 1 is the latest")
	cmd.Flags().BoolVar(&v.requests, "requests", false, "list the requests that the ingress has taken for the app")
	v.format = formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var err error
		if v.target, err = c.selectAppsMaybeLocal(cmd.Context(), "logs", args[0], v.local); err != nil {
			return err
		}
		if err := v.checkFlags(cmd.Flags().Changed("run")); err != nil {
			return err
		}
		return v.run(cmd.Context())
	}
	return cmd
}

func (l *logsCmd) checkFlags(oneRun bool) error {
	switch {
	case l.tail < 0:
		return usagef("logs: --tail %d: want a number of lines", l.tail)
	case oneRun && (l.runNumber < 1 || l.runNumber > maxRunNumber):
		return usagef("logs: --run %d: want a number of the list that --runs prints; 1 is the latest", l.runNumber)
	case l.requests && (l.runs || oneRun || l.follow):
		return usagef("logs: --requests prints a list, and takes no --runs, --run or --follow; for the newest requests, use --since 1m")
	case l.runs && (oneRun || l.follow || l.version != ""):
		return usagef("logs: --runs prints a list, and takes no --run, --follow or --version; leave out --runs to get output")
	case l.target.project != "" && (l.runs || oneRun || l.version != ""):
		return usagef("logs: --runs, --run and --version take one app of the project, as in %s/SERVICE", l.target.project)
	case oneRun && l.follow:
		return usagef("logs: --run prints past output; leave it out to follow")
	case l.until.isSet() && l.follow:
		return usagef("logs: --until prints past output; leave it out to follow")
	}
	return nil
}

// options returns the flags that select output.
func (l *logsCmd) options() (client.LogOptions, error) {
	from, to, err := timeRange(l.since, l.until, time.Now())
	query := client.LogOptions{Follow: l.follow, Tail: l.tail, Version: l.version, Grep: l.grep, SinceTime: from, UntilTime: to}
	if l.since.age > 0 { // the hosts count an age by their own clocks
		query.Since, query.SinceTime = time.Duration(l.since.age), time.Time{}
	}
	return query, err
}

// filters reports whether --grep, --since or --until is given.
func (l *logsCmd) filters() bool { return l.grep != "" || l.since.isSet() || l.until.isSet() }

func (l *logsCmd) run(ctx context.Context) error {
	query, err := l.options()
	if err != nil {
		return err
	}
	if l.requests {
		return l.printRequests(ctx, query)
	}
	list, err := l.listCopies(ctx)
	if err != nil {
		return err
	}

	l.showCopyName = len(list) > 1 && l.target.copy == "" || l.target.project != ""
	switch {
	case l.runs:
		return l.printRuns(ctx, query)
	case l.runNumber > 0:
		err = l.printRun(ctx, query)
	case l.target.project != "":
		err = l.printChunks(l.cli.mesh().LogsOfApps(ctx, l.target.apps, query))
	case l.local:
		err = l.streamLocal(ctx, list, query)
	default:
		err = l.printChunks(l.cli.mesh().Logs(ctx, l.target.String(), query))
	}

	l.flushPartialLines()
	if ctx.Err() != nil {
		return nil
	}
	for _, id := range slices.Sorted(maps.Keys(l.lastChunks)) {
		l.printExitSeparator(l.lastChunks[id])
	}

	if err == nil {
		err = l.readErr
	}
	if err == nil && l.follow {
		err = fmt.Errorf("follow logs: the agent ended the stream; run it again with --tail to go on")
	}
	return err
}

// listCopies returns the copies whose logs are requested. It returns none for a project.
func (l *logsCmd) listCopies(ctx context.Context) ([]topology.CopyStatus, error) {
	if l.target.project != "" {
		return nil, nil
	}
	reads := l.cli.mesh().Stale()
	list, err := l.cli.readStatus(ctx, reads, l.target.app, l.local)
	if err != nil {
		return nil, err
	}
	l.cli.printNoLeaderWarning(reads.Leaderless)

	if l.target.copy == "" {
		return list[0].Copies, nil
	}
	for _, cp := range list[0].Copies {
		if cp.ID == l.target.String() {
			return []topology.CopyStatus{cp}, nil
		}
	}
	if !l.local {
		return nil, nil // not an error: the logs of a removed copy may still exist on its host
	}
	return nil, api.Errorf(api.CodeNotFound, "find copy %s: app %s has no such copy (ganglion status %s)", l.target, l.target.app, l.target.app)
}

// streamLocal prints the logs of this host's copies. --follow works for only one copy.
func (l *logsCmd) streamLocal(ctx context.Context, list []topology.CopyStatus, query client.LogOptions) error {
	if l.follow && len(list) > 1 {
		return usagef("logs: --local -f follows one copy; name it: %s", list[0].ID)
	}
	if len(list) > 1 {
		return l.printChunks(l.cli.mesh().Local().Logs(ctx, l.target.app, query))
	}
	if len(list) == 0 {
		return nil
	}
	return l.printChunks(l.cli.mesh().Local().Logs(ctx, list[0].ID, query))
}

// printChunks prints a stream of log chunks until it ends, or until writing fails.
func (l *logsCmd) printChunks(chunks iter.Seq2[api.LogChunk, error]) error {
	for chunk, err := range chunks {
		if err != nil || !l.printChunk(chunk) {
			return err
		}
	}
	return nil
}

// printChunk prints one log chunk, and reports whether the write succeeded. If lines get a prefix, it buffers their pieces
// until they are complete.
func (l *logsCmd) printChunk(chunk api.LogChunk) bool {
	if l.format.isJSON() {
		return l.printRecords(chunk)
	}
	if chunk.Error != "" {
		l.noteUnavailable(chunk)
		return true
	}

	if l.firstCopy == "" {
		l.firstCopy = chunk.Copy
	}
	l.showCopyName = l.showCopyName || l.target.copy == "" && chunk.Copy != l.firstCopy // a second copy has appeared
	l.printStartSeparator(chunk)
	if !l.showCopyName && !l.showTimes {
		_, err := fmt.Fprint(l.cli.out, chunk.Data)
		return err == nil
	}

	key, prefix := chunk.Copy+" "+chunk.Stream, l.linePrefix(chunk)
	batch, partial := l.batch[:0], l.partialLines[key]
	for line := range strings.Lines(chunk.Data) {
		if !strings.HasSuffix(line, "\n") {
			if len(partial)+len(line) <= maxPartialLine {
				partial = append(partial, line...)
				break
			}
			line += "\n"
		}
		batch, partial = append(append(append(batch, prefix...), partial...), line...), nil
	}
	if l.batch, l.partialLines[key] = batch, partial; len(batch) == 0 {
		return true
	}
	_, err := l.cli.out.Write(batch)
	return err == nil
}

// printRecords prints a chunk as one JSON record for each line, and reports whether the writes succeeded. Only the last record
// has the cursor, which lies behind the whole chunk.
func (l *logsCmd) printRecords(chunk api.LogChunk) bool {
	for {
		end := strings.IndexByte(chunk.Data, '\n') + 1
		if end == 0 || end == len(chunk.Data) {
			return l.cli.printJSONLine(chunk) == nil
		}
		record := chunk
		record.Data, record.Next, chunk.Data = chunk.Data[:end], "", chunk.Data[end:]
		if l.cli.printJSONLine(record) != nil {
			return false
		}
	}
}

// linePrefix returns the prefix of a log line: its time and its copy, as far as they are wanted.
func (l *logsCmd) linePrefix(c api.LogChunk) string {
	text := ""
	if l.showTimes {
		text = "-                        "
		if !c.Time.IsZero() {
			text = c.Time.Local().Format("2006-01-02 15:04:05.000") + "  "
		}
	}
	if l.showCopyName {
		text += c.Copy + "  "
	}
	return l.cli.colour(l.cli.outIsTerminal, dim, text)
}

// noteUnavailable records the error for a copy whose logs cannot be read. With --follow it only prints a note, because the
// stream keeps trying.
func (l *logsCmd) noteUnavailable(chunk api.LogChunk) {
	err := fmt.Errorf("read logs of %s on host %s: %s", chunk.Copy, chunk.Host, chunk.Error)
	if l.follow {
		fmt.Fprintf(l.cli.errs, "%v; trying again\n", err)
		return
	}
	l.readErr = err
}

// flushPartialLines prints the buffered log lines that have no line end.
func (l *logsCmd) flushPartialLines() {
	for _, key := range slices.Sorted(maps.Keys(l.partialLines)) {
		if id, _, _ := strings.Cut(key, " "); len(l.partialLines[key]) > 0 {
			fmt.Fprintf(l.cli.out, "%s%s\n", l.linePrefix(l.lastChunks[id]), l.partialLines[key])
		}
		delete(l.partialLines, key)
	}
}
