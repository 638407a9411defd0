package eventtext

import "strings"

// backfillStopFields adds fields to the data of an event from an earlier release, which has only the reason. Release 0.5 added
// run_ended, and 0.6 on_request.
func backfillStopFields(data map[string]any) {
	switch reason, _ := data["reason"].(string); {
	case strings.HasPrefix(reason, "its run "):
		data["run_ended"] = true
	case strings.HasPrefix(reason, "stopped; "):
		data["on_request"] = true
	}
}
