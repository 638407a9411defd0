package workload

import (
	"fmt"
	"strings"
	"time"
)

// Reason combines said, the result of Cause, with why, from a Status. Either may be empty.
// The program's cause comes first, then how it ended. Output that names no cause follows
// in brackets instead.
func Reason(said, why string) string {
	switch {
	case said == "" || strings.Contains(why, said):
		return why
	case why == "":
		return said
	case Ended(why) && !strings.HasPrefix(said, wrote):
		return said + " (" + why + ")"
	}
	return why + " (" + wrote + strings.TrimPrefix(said, wrote) + ")"
}

// Ended reports whether a Status.Why describes an exit and has no cause added yet.
func Ended(why string) bool {
	for _, begin := range []string{"exit ", "ended ", "exited "} { // an earlier release saved "exited "
		if strings.HasPrefix(why, begin) {
			return true
		}
	}
	return false
}

// describe says how a copy ended, for people.
func describe(e Exit) string {
	ran := e.Ran.Round(time.Millisecond)
	if e.Ran > 10*time.Second {
		ran = e.Ran.Round(time.Second)
	}
	if e.OOM.Killed { // Ended does not match it, so the program's output does not come first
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

// counted adds the number of tries to a reason.
func counted(why, tries string) string {
	if !Ended(why) {
		return why + " (" + tries + ")"
	}
	how, _, _ := strings.Cut(why, " after ")
	return how + ", " + tries
}

func times(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
