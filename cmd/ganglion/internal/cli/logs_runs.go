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

// listRuns asks for the last runs of the target, the newest first; 0: the usual number.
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

// printRuns carries out --runs.
func (v *logsCmd) printRuns(ctx context.Context) error {
	list, err := v.listRuns(ctx, v.tail)
	switch {
	case err != nil:
		return err
	case v.format.json():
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
		t.row(strconv.Itoa(i+1), r.Began.Local().Format(time.DateTime), r.Copy, r.Host, r.Version, starts, took, size, exitText(r.Exit))
	}
	v.cli.printTable(t)
	return nil
}

// printRun carries out --run.
func (v *logsCmd) printRun(ctx context.Context, query client.LogOptions) error {
	list, err := v.listRuns(ctx, v.nth)
	if err != nil {
		return err
	}
	if len(list) < v.nth {
		return api.Errorf(api.CodeNotFound, "find run %d of %s: the hosts know %d (ganglion logs %s --runs)", v.nth, v.target, len(list), v.target)
	}
	r := list[v.nth-1]
	if r.Starts == 0 {
		return api.Errorf(api.CodeNotFound, "find the output of run %d of %s: host %s does not answer or has no record of the run, as after a power cut; ganglion logs %[2]s prints all output that is left", v.nth, v.target, r.Host)
	}
	query.Run = &r
	logs := v.cli.mesh().Logs
	if v.local {
		logs = v.cli.mesh().Local().Logs
	}
	v.prefix = false
	v.mark(r.Copy, r.Host, fmt.Sprintf("run %d of version %s begins", v.nth, r.Version), r.Began)
	err = v.print(logs(ctx, r.Copy, query))
	v.flush()
	if err == nil && v.first == "" && r.Bytes > 0 && v.failed == nil && v.since == 0 && v.only == "" && !v.format.json() {
		v.mark(r.Copy, r.Host, "newer output has replaced that of this run", time.Time{})
	}
	v.begun = map[string]api.LogChunk{r.Copy: {Copy: r.Copy, Host: r.Host, Exit: r.Exit, Ended: r.Ended}} // its last start may have written nothing
	return err
}

// exitText describes how a start ended.
func exitText(exit string) string {
	switch {
	case exit == "":
		return "-"
	case isNumber(exit), exit == "unknown":
		return "exit code " + exit
	}
	return exit
}

// markStart marks where the output of a new start of a copy begins, and how the start before it ended.
func (v *logsCmd) markStart(c api.LogChunk) {
	was, known := v.begun[c.Copy]
	c.Data = ""
	if known && c.Start != 0 && (was.Start != c.Start || was.Version != c.Version || was.Host != c.Host || !was.Began.Equal(c.Began)) {
		v.flush() // end the unfinished line of the previous start
		v.markEnd(was)
		what := fmt.Sprintf("start %d", c.Start)
		if was.Version != c.Version && c.Version != "" {
			what = "version " + c.Version
		}
		v.mark(c.Copy, c.Host, what+" begins", cmp.Or(c.Began, c.Time))
	}
	v.begun[c.Copy] = c
}

// markEnd marks the end of the start that has written c, if it is known.
func (v *logsCmd) markEnd(c api.LogChunk) {
	if c.Exit != "" {
		v.mark(c.Copy, c.Host, exitText(c.Exit), c.Ended)
	}
}

// mark writes a line about a copy to stderr, so that stdout holds only the output of copies.
func (v *logsCmd) mark(id, host, what string, at time.Time) {
	if v.format.json() {
		return
	}
	if !at.IsZero() {
		what += ", " + at.Local().Format(time.DateTime)
	}
	fmt.Fprintln(v.cli.errs, v.cli.colour(v.cli.errTerm, dim, fmt.Sprintf("--- %s on %s: %s", id, host, what)))
}
