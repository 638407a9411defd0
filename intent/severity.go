package intent

import (
	"slices"
	"strings"
)

// Severity is the level of the trouble that an emit raises.
type Severity string

// The severities, from the most urgent. An emit without one raises no trouble.
const (
	SeverityCritical Severity = "critical"
	SeverityWarning  Severity = "warning"
	SeverityNotice   Severity = "notice"
)

// Compare sorts the most urgent severity first, and none last.
func (s Severity) Compare(other Severity) int {
	rising := []Severity{SeverityNotice, SeverityWarning, SeverityCritical}
	return slices.Index(rising, other) - slices.Index(rising, s)
}

// Severity returns the severity of an emit, or "". Any word is valid there: the usual words of
// syslog and Alertmanager count as their level, and all others as a notice.
func (a Action) Severity() Severity {
	if a.Op != "emit" {
		return ""
	}
	switch strings.ToLower(strings.TrimSpace(a.Args["severity"])) {
	case "":
		return ""
	case "critical", "crit", "alert", "emergency", "emerg", "fatal", "page":
		return SeverityCritical
	case "warning", "warn", "error", "err":
		return SeverityWarning
	}
	return SeverityNotice
}
