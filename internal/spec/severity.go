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
