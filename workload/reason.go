package workload

import (
	"fmt"
	"strings"
	"time"
)

// Reason joins two explanations of a failure: a line that the function Cause picked from the program's output, and a
// Status.Why. Either may be empty. If the line is an error message and the program has exited, the result is "LINE (how it
// exited)". Otherwise it is "STATUS (it wrote: LINE)".
func Reason(said, why string) string {
	switch {
	case said == "" || strings.Contains(why, said):
		return why
	case why == "":
		return said
	case Ended(why) && !strings.HasPrefix(said, wrotePrefix):
		return said + " (" + why + ")"
	}
	return why + " (" + wrotePrefix + strings.TrimPrefix(said, wrotePrefix) + ")"
}

// Ended reports whether a Status.Why text describes an exit, and does not yet begin with a cause from the program's output.
func Ended(why string) bool {
	for _, begin := range []string{"exit ", "ended ", "exited "} { // an earlier release saved "exited "
		if strings.HasPrefix(why, begin) {
			return true
		}
	}
	return false
}

// describeExit describes for users how and after what time a copy exited.
func describeExit(e Exit) string {
	ran := e.Ran.Round(time.Millisecond)
	if e.Ran > 10*time.Second {
		ran = e.Ran.Round(time.Second)
	}
	if e.OOM.Killed { // omit the prefix that Ended matches, so that Reason puts the OOM kill first
		return e.OOM.String() + ", after " + ran.String()
	}
	return Brief(e) + " after " + ran.String()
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

// withTryCount adds the number of tries, such as "3 restarts", to a reason.
func withTryCount(why, tries string) string {
	if !Ended(why) {
		return why + " (" + tries + ")"
	}
	how, _, _ := strings.Cut(why, " after ")
	return how + ", " + tries
}

func countWithNoun(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
