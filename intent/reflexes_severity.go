package intent

import "slices"

// Severity is the urgency of an alert. A reflex rule raises an alert with the action "emit".
type Severity string

// The severities, most urgent first. Without a severity, the action "emit" only records an event and raises no alert.
const (
	SeverityCritical Severity = "critical"
	SeverityWarning  Severity = "warning"
	SeverityNotice   Severity = "notice"
)

// Compare orders severities from the most urgent to the least. The empty severity comes last.
func (s Severity) Compare(other Severity) int {
	rising := []Severity{SeverityNotice, SeverityWarning, SeverityCritical}
	return slices.Index(rising, other) - slices.Index(rising, s)
}
