package workload

import "strings"

// parseSavedReason restores a reason from SavedState.Why. The file format stores only the text, so the words with which the
// description of an exit begins are part of that format.
func parseSavedReason(text string) reason {
	for _, begin := range []string{"exit ", "ended ", "exited "} { // an earlier release saved "exited "
		if strings.HasPrefix(text, begin) {
			exit, _, _ := strings.Cut(text, " after ")
			return reason{text: text, exit: exit}
		}
	}
	return reason{text: text}
}
