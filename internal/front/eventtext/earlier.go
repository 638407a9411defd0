package eventtext

import "strings"

// backfillRunEnded adds the field run_ended to the data of an event from release 0.4 or earlier, which has only the reason.
func backfillRunEnded(data map[string]any) {
	if reason, _ := data["reason"].(string); strings.HasPrefix(reason, "its run ") {
		data["run_ended"] = true
	}
}
