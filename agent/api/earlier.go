package api

import "strings"

// backfillFromMessage sets the fields that agents up to release 0.4 do not send. It derives them from the messages of those
// releases, which can no longer change.
func (e *Error) backfillFromMessage() {
	if e.Code == CodeDenied && strings.Contains(e.Message, NoTokenAllows) {
		e.NeedsRoot = true
	}
	if strings.Contains(e.Message, "join mesh as ") && strings.Contains(e.Message, "dial tcp") {
		e.DialFailed = true
	}
}
