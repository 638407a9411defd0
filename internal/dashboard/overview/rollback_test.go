package overview

import (
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestRollbackNamesOneVersionAndNeverOneThatWasLeft(t *testing.T) {
	// The oldest entry is first. < marks the entry of a rollback, ! a version that failed, and * the current one.
	for entries, want := range map[string]string{
		"":                 "",
		"a*":               "",
		"a b*":             "a",
		"a b!*":            "a",
		"a b! c*":          "a",
		"a* b!":            "",
		"a b* c!":          "a",
		"a b <a*":          "",
		"a b c <a*":        "",
		"a b c <b*":        "a",
		"a b c <b <a*":     "",
		"a b <a c*":        "a",
		"a b <a c <a*":     "",
		"z a b <a c <a*":   "z",
		"a b <a <b*":       "a",
		"b c <a*":          "", // the history has dropped the first entry of a
		"a b c! <b* d! e!": "a",
	} {
		var history []api.AppVersion
		for _, entry := range slices.Backward(strings.Fields(entries)) {
			v := api.AppVersion{Version: strings.Trim(entry, "<!*"), Outcome: "done", Back: entry[0] == '<', Current: strings.Contains(entry, "*")}
			if strings.Contains(entry, "!") {
				v.Outcome = "rolledback"
			}
			history = append(history, v)
		}
		action, ok := Rollback("web", history)
		body, _ := action.Body.(api.RollbackRequest)
		if ok != (want != "") || body.To != want || ok && action.Question != "Roll all of web back to version "+want+"?" {
			t.Errorf("after %q: %+v, want version %q", entries, action, want)
		}
	}
}
