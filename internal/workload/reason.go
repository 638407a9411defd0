package workload

import (
	"fmt"
	"strings"
	"time"
)

// reason says why a copy does not run, or is not ready.
type reason struct {
	text string
	exit string // if text describes an exit: the same without the run time, such as "exit 1"; otherwise ""

	start bool // text says why the program could not be started
}

// exitReason returns the reason for an exit whose description has no run time.
func exitReason(text string) reason { return reason{text: text, exit: text} }

func (r reason) isExit() bool { return r.exit != "" }

// withTryCount adds the number of tries, such as "3 restarts", to the reason.
func (r reason) withTryCount(tries string) reason {
	if r.isExit() {
		return exitReason(r.exit + ", " + tries)
	}
	r.text += " (" + tries + ")"
	return r
}

// WithOutputLine adds a line of output, from FindExitCauseInOutput, to the reason for a failure. Either may be
// empty. If the program has exited and the line is an error message, the result is "LINE (REASON)". Otherwise it is
// "REASON (it wrote: LINE)".
func WithOutputLine(why, line string, exited bool) string {
	switch {
	case line == "" || strings.Contains(why, line):
		return why
	case why == "":
		return line
	case exited && !strings.HasPrefix(line, wrotePrefix):
		return line + " (" + why + ")"
	}
	return why + " (" + wrotePrefix + strings.TrimPrefix(line, wrotePrefix) + ")"
}

// describeExit describes for users how and after what time a copy exited.
func describeExit(e Exit) reason {
	ran := e.Ran.Round(time.Millisecond)
	if e.Ran > 10*time.Second {
		ran = e.Ran.Round(time.Second)
	}
	if e.OOM.Killed { // not marked as an exit, because the program's output does not explain an OOM kill
		return reason{text: e.OOM.String() + ", after " + ran.String()}
	}
	return reason{text: Brief(e) + " after " + ran.String(), exit: Brief(e)}
}

// Brief says how a program ended, as in "exit 1".
func Brief(e Exit) string {
	switch {
	case !e.Known:
		return "ended in an unknown way"
	case e.Signal != 0:
		return "ended by " + SignalName(e.Signal)
	}
	return fmt.Sprintf("exit %d", e.Code)
}

func countWithNoun(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
