package reflexer

import (
	"context"
	"testing"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// A late call would write to the results of a caller that has returned, and reset a rule after "no answer in time".
func TestCallThatTimedOutNeverRuns(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	l := &engineLoop{}
	if l.callAndWait(ctx, func(*reflexes.Engine, reflexes.Uptime) { t.Error("the call ran after its timeout") }) {
		t.Error("an engine that does not run has answered")
	}
	l.queuedCalls[0](nil, 0)
}
