package cli

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

// listRuns returns the latest runs of the target, the newest first. last limits their number; 0 means the default.
func (v *logsCmd) listRuns(ctx context.Context, last int) ([]api.Run, error) {
	runs := v.cli.mesh().Runs
	if v.local {
		runs = v.cli.mesh().Local().Runs
	}
	list, missing, err := runs(ctx, v.target.String(), last)
	for _, host := range missing {
		fmt.Fprintf(v.cli.errs, "host %s gave no list, so its runs are missing (ganglion hosts)\n", host)
	}
	return list, err
}

// printRuns prints the table of runs for logs --runs.
func (v *logsCmd) printRuns(ctx context.Context) error {
	list, err := v.listRuns(ctx, v.tail)
	switch {
	case err != nil:
		return err
	case v.format.isJSON():
		return v.cli.printJSON(list)
	case len(list) == 0:
		fmt.Fprintf(v.cli.errs, "%s has not run yet\n", v.target)
		return nil
	}

	t := newTable("RUN", "BEGAN", "COPY", "HOST", "VERSION", "STARTS", "TOOK", "OUTPUT", "END")
	for i, r := range list {
		took := "-"
		if !r.Ended.IsZero() {
			took = r.Ended.Sub(r.Began).Round(100 * time.Millisecond).String()
		}
		starts, size := strconv.Itoa(r.Starts), bytesText(r.Bytes)
		if r.Starts == 0 {
			starts, size = "-", "-"
		}
		t.addRow(strconv.Itoa(i+1), r.Began.Local().Format(time.DateTime), r.Copy, r.Host, r.Version, starts, took, size, exitText(r.Exit))
	}
	v.cli.printTable(t)
	return nil
}

// printRun prints the output of the one run that logs --run selects.
func (v *logsCmd) printRun(ctx context.Context, query client.LogOptions) error {
	list, err := v.listRuns(ctx, v.runNumber)
	if err != nil {
		return err
	}
	if len(list) < v.runNumber {
		return api.Errorf(api.CodeNotFound, "find run %d of %s: the hosts know %d (ganglion logs %s --runs)", v.runNumber, v.target, len(list), v.target)
	}

	r := list[v.runNumber-1]
	if r.Starts == 0 {
		return api.Errorf(api.CodeNotFound, "find the output of run %d of %s: host %s does not answer or has no record of the run, as after a power cut; ganglion logs %[2]s prints all output that is left", v.runNumber, v.target, r.Host)
	}

	query.Run = &r
	logs := v.cli.mesh().Logs
	if v.local {
		logs = v.cli.mesh().Local().Logs
	}

	v.showCopyName = false
	v.printSeparator(r.Copy, r.Host, fmt.Sprintf("run %d of version %s begins", v.runNumber, r.Version), r.Began)
	err = v.printChunks(logs(ctx, r.Copy, query))
	v.flushPartialLines()
	if err == nil && v.firstCopy == "" && r.Bytes > 0 && v.readErr == nil && v.since == 0 && v.version == "" && !v.format.isJSON() {
		v.printSeparator(r.Copy, r.Host, "newer output has replaced that of this run", time.Time{})
	}
	v.lastChunks = map[string]api.LogChunk{r.Copy: {Copy: r.Copy, Host: r.Host, Exit: r.Exit, Ended: r.Ended}} // take the exit status from the run, whose last process may have written no output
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
func (v *logsCmd) printStartSeparator(c api.LogChunk) {
	was, known := v.lastChunks[c.Copy]
	c.Data = ""
	if known && c.Start != 0 && (was.Start != c.Start || was.Version != c.Version || was.Host != c.Host || !was.Began.Equal(c.Began)) {
		v.flushPartialLines() // end the unfinished line of the previous start
		v.printExitSeparator(was)
		what := fmt.Sprintf("start %d", c.Start)
		if was.Version != c.Version && c.Version != "" {
			what = "version " + c.Version
		}
		v.printSeparator(c.Copy, c.Host, what+" begins", cmp.Or(c.Began, c.Time))
	}
	v.lastChunks[c.Copy] = c
}

// printExitSeparator prints a separator line with the exit status of the process that wrote the chunk, if that status is known.
func (v *logsCmd) printExitSeparator(c api.LogChunk) {
	if c.Exit != "" {
		v.printSeparator(c.Copy, c.Host, exitText(c.Exit), c.Ended)
	}
}

// printSeparator writes a line about a copy to stderr, so that stdout holds only the output of copies.
func (v *logsCmd) printSeparator(id, host, what string, at time.Time) {
	if v.format.isJSON() {
		return
	}
	if !at.IsZero() {
		what += ", " + at.Local().Format(time.DateTime)
	}
	fmt.Fprintln(v.cli.errs, v.cli.colour(v.cli.errIsTerminal, dim, fmt.Sprintf("--- %s on %s: %s", id, host, what)))
}
