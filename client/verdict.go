package client

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// progressVerdict is the result of one check of an awaited condition.
type progressVerdict struct {
	done                bool
	fail                error  // the condition can no longer be met
	waitReason          string // the reason to keep waiting, in one line
	progressFingerprint string // a fingerprint that differs between two checks if there was progress

	details   string        // extra progress text: indented lines, each preceded by a newline
	stableFor time.Duration // how long the condition must stay met before the wait ends
	shortfall error         // if done is set: the part of the request that could not be met
	onTimeout error         // replaces the error of a timeout
	note      string        // a message to report at once, unless the goal is reached
	watching  bool          // all copies are ready, and only have to stay so

	result Result // the outcome if done is set; Change.Wait fills in Result.Apps
}

// finalError returns the error with which the wait ends, if any.
func (v progressVerdict) finalError() error {
	if v.fail != nil {
		return v.fail
	}
	return v.shortfall
}

// debounceSuccess debounces success: it reports a change as done only after it has looked done for v.stableFor without
// interruption. The pointer argument keeps the start of that period between calls.
func (v progressVerdict) debounceSuccess(doneSince *time.Time) progressVerdict {
	switch {
	case !v.done || v.stableFor == 0:
		*doneSince = time.Time{}
		return v
	case doneSince.IsZero():
		*doneSince = time.Now()
	case time.Since(*doneSince) >= v.stableFor:
		return v
	}
	v.done = false
	return v
}

// withMinReadyNote adds an explanation to the verdict if one of the awaited copies cannot be stopped because of
// update.min_ready.
func (v progressVerdict) withMinReadyNote(g waitCondition, list []AppStatus) progressVerdict {
	if v.fail != nil {
		return v
	}
	for _, st := range list {
		for _, cp := range st.Copies {
			if cp.Needed == "" || st.App != g.app && g.resultApps[st.App] == "" && cp.Host != g.host {
				continue
			}
			why := cp.ID + " " + textfile.OneLine(cp.Needed)
			if v.note = cmp.Or(v.note, why); !strings.Contains(v.waitReason, cp.Needed) {
				v.waitReason += "; " + why
			}
			return v
		}
	}
	return v
}

// failedVerdict returns the verdict for a change that can no longer succeed.
func failedVerdict(outcome Outcome, st AppStatus, format string, args ...any) progressVerdict {
	return progressVerdict{fail: &ChangeError{Outcome: outcome, App: st, err: fmt.Errorf(format, args...)}}
}

// verdictForDeletedApp returns the verdict for a change whose app was deleted meanwhile.
func verdictForDeletedApp(app string) progressVerdict {
	return failedVerdict(OutcomeSuperseded, AppStatus{App: app}, "%s was deleted meanwhile", app)
}
