package cli

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// defaultRuns is how many runs logs --runs lists without --tail.
const defaultRuns = 20

// listRuns returns the latest runs of the target, the newest first. last limits their number; 0 means the default.
func (l *logsCmd) listRuns(ctx context.Context, last int) ([]api.Run, error) {
	runs := l.cli.mesh().Runs
	if l.local {
		runs = l.cli.mesh().Local().Runs
	}
	list, missing, err := runs(ctx, l.target.String(), last)
	for _, host := range missing {
		fmt.Fprintf(l.cli.errs, "host %s gave no list, so its runs are missing (ganglion hosts)\n", host)
	}
	return list, err
}

// printRuns prints the table of runs for logs --runs.
func (l *logsCmd) printRuns(ctx context.Context, query client.LogOptions) error {
	list, numbers, err := l.selectRuns(ctx, query)
	switch {
	case err != nil:
		return err
	case l.format.isJSON():
		return cmp.Or(l.cli.printJSON(list), l.readErr)
	case len(list) == 0 && l.filters():
		fmt.Fprintf(l.cli.errs, "no run of %s matches\n", l.target)
		return l.readErr
	case len(list) == 0:
		fmt.Fprintf(l.cli.errs, "%s has not run yet\n", l.target)
		return nil
	}

	t := newTable("RUN", "BEGAN", "COPY", "HOST", "VERSION", "STARTS", "TOOK", "OUTPUT", "END")
	for i, r := range list {
		took := "-"
		if !r.Ended.IsZero() {
			took = r.Ended.Sub(r.Began).Round(100 * time.Millisecond).String()
		}
		starts, size := strconv.Itoa(r.Starts), bytesize.Decimal(r.Bytes)
		if r.Starts == 0 {
			starts, size = "-", "-"
		}
		t.addRow(strconv.Itoa(numbers[i]), r.Began.Local().Format(time.DateTime), r.Copy, r.Host, r.Version, starts, took, size, exitText(r.Exit))
	}
	l.cli.printTable(t)
	return l.readErr
}

// selectRuns returns the latest runs that the query selects, and the number by which --run names each.
func (l *logsCmd) selectRuns(ctx context.Context, query client.LogOptions) (list []api.Run, numbers []int, err error) {
	last := l.tail
	if l.filters() {
		last = maxRunNumber
	}
	all, err := l.listRuns(ctx, last)
	if err != nil {
		return nil, nil, err
	}

	from, to := query.SinceTime, query.UntilTime
	if query.Since > 0 {
		from = time.Now().Add(-query.Since)
	}
	selected := make([]bool, len(all))
	for i, r := range all {
		selected[i] = (r.Ended.IsZero() || !r.Ended.Before(from)) && (to.IsZero() || r.Began.Before(to))
	}
	if query.Grep != "" {
		if selected, err = l.findRunsWithLines(ctx, all, query); err != nil {
			return nil, nil, err
		}
	}

	list = []api.Run{}
	for i, r := range all {
		if selected[i] && len(list) < cmp.Or(l.tail, defaultRuns) {
			list, numbers = append(list, r), append(numbers, i+1)
		}
	}
	return list, numbers, nil
}

// findRunsWithLines reports for each run, newest first, whether the query selects some of its output.
func (l *logsCmd) findRunsWithLines(ctx context.Context, runs []api.Run, query client.LogOptions) ([]bool, error) {
	found := make([]bool, len(runs))
	query.Tail = 0
	for c, err := range l.readLogs(ctx, l.target.String(), query) {
		if err != nil {
			return nil, err
		}
		if c.Error != "" {
			l.noteUnavailable(c)
		} else if i := slices.IndexFunc(runs, func(r api.Run) bool { return r.Copy == c.Copy && r.Host == c.Host && !r.Began.After(c.Began) }); i >= 0 {
			found[i] = true
		}
	}
	return found, nil
}

// readLogs yields the output of an app or a copy, from the mesh or with --local from this host.
func (l *logsCmd) readLogs(ctx context.Context, target string, query client.LogOptions) iter.Seq2[api.LogChunk, error] {
	if l.local {
		return l.cli.mesh().Local().Logs(ctx, target, query)
	}
	return l.cli.mesh().Logs(ctx, target, query)
}

// printRun prints the output of the one run that logs --run selects.
func (l *logsCmd) printRun(ctx context.Context, query client.LogOptions) error {
	list, err := l.listRuns(ctx, l.runNumber)
	if err != nil {
		return err
	}
	if len(list) < l.runNumber {
		return api.Errorf(api.CodeNotFound, "find run %d of %s: the hosts know %d (ganglion logs %s --runs)", l.runNumber, l.target, len(list), l.target)
	}

	r := list[l.runNumber-1]
	if r.Starts == 0 {
		return api.Errorf(api.CodeNotFound, "find the output of run %d of %s: host %s does not answer or has no record of the run, "+
			"as after a power cut; ganglion logs %[2]s prints all output that is left", l.runNumber, l.target, r.Host)
	}

	query.Run = &r
	l.showCopyName = false
	l.printSeparator(r.Copy, r.Host, fmt.Sprintf("run %d of version %s begins", l.runNumber, r.Version), r.Began)
	err = l.printChunks(l.readLogs(ctx, r.Copy, query))
	l.flushPartialLines()
	if err == nil && l.firstCopy == "" && r.Bytes > 0 && l.readErr == nil && !l.filters() && l.version == "" && !l.format.isJSON() {
		l.printSeparator(r.Copy, r.Host, "newer output has replaced that of this run", time.Time{})
	}
	// take the exit status from the run, whose last process may have written no output
	l.lastChunks = map[string]api.LogChunk{r.Copy: {Copy: r.Copy, Host: r.Host, Exit: r.Exit, Ended: r.Ended}}
	return err
}

// exitText describes how a copy's process ended, for example with its exit code.
func exitText(exit string) string {
	switch {
	case exit == "":
		return "-"
	case isNumber(exit), exit == "unknown":
		return "exit code " + exit
	}
	return exit
}

// printStartSeparator prints separator lines when a chunk comes from a new process of its copy: one for the end of the previous
// process, and one for the new start.
func (l *logsCmd) printStartSeparator(c api.LogChunk) {
	previous, known := l.lastChunks[c.Copy]
	c.Data = ""
	if known && c.Start != 0 && (previous.Start != c.Start || previous.Version != c.Version || previous.Host != c.Host || !previous.Began.Equal(c.Began)) {
		l.flushPartialLines() // end the unfinished line of the previous start
		l.printExitSeparator(previous)
		label := fmt.Sprintf("start %d", c.Start)
		if previous.Version != c.Version && c.Version != "" {
			label = "version " + c.Version
		}
		l.printSeparator(c.Copy, c.Host, label+" begins", cmp.Or(c.Began, c.Time))
	}
	l.lastChunks[c.Copy] = c
}

// printExitSeparator prints a separator line with the exit status of the process that wrote the chunk, if that status is known.
func (l *logsCmd) printExitSeparator(c api.LogChunk) {
	if c.Exit != "" {
		l.printSeparator(c.Copy, c.Host, exitText(c.Exit), c.Ended)
	}
}

// printSeparator writes a line about a copy to stderr, so that stdout holds only the output of copies.
func (l *logsCmd) printSeparator(id, host, message string, timestamp time.Time) {
	if l.format.isJSON() {
		return
	}
	if !timestamp.IsZero() {
		message += ", " + timestamp.Local().Format(time.DateTime)
	}
	fmt.Fprintln(l.cli.errs, l.cli.colour(l.cli.errIsTerminal, dim, fmt.Sprintf("--- %s on %s: %s", id, host, message)))
}
