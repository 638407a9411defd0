package spec

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// SeverityOf returns the severity of an emit action, or "". Any word is accepted: the usual words of syslog and
// Alertmanager map to their levels, and all others to SeverityNotice.
func SeverityOf(a intent.Action) intent.Severity {
	if a.Op != "emit" {
		return ""
	}
	switch strings.ToLower(strings.TrimSpace(a.Args["severity"])) {
	case "":
		return ""
	case "critical", "crit", "alert", "emergency", "emerg", "fatal", "page":
		return intent.SeverityCritical
	case "warning", "warn", "error", "err":
		return intent.SeverityWarning
	}
	return intent.SeverityNotice
}

// ActLists returns the actions as they are written: each nested list is one element, and so is each other action.
func ActLists(r intent.Reflex) (lists [][]intent.Action) {
	for _, a := range r.Act {
		if last := len(lists) - 1; a.WithPrevious && last >= 0 {
			lists[last] = append(lists[last], a)
		} else {
			lists = append(lists, []intent.Action{a})
		}
	}
	return lists
}
