package client

import (
	"io"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestControlRefusesBadVerbsAndTargets(t *testing.T) {
	f := newFakeAgent()
	f.answer("/", api.ApplyResponse{})
	for verb, target := range map[Verb]string{Stop: "web/", "rollback": "web"} {
		_, err := f.client().Control(t.Context(), verb, target)
		_, local := f.client().Local().Control(t.Context(), verb, target)
		if !isCode(err, api.CodeInvalid) || !isCode(local, api.CodeInvalid) {
			t.Errorf("%s %s: %v; on the host: %v", verb, target, err, local)
		}
	}
}

func TestErrorOfARolledBackChangeIsNotTransient(t *testing.T) {
	back := &ChangeError{Outcome: OutcomeRolledBack}
	for err, want := range map[error]bool{nil: false, back: false, io.EOF: true, &ChangeError{Outcome: OutcomeUnknown, err: io.EOF}: true} {
		if Transient(err) != want {
			t.Errorf("Transient(%v) is not %t", err, want)
		}
	}
	if back.Error() != "rolled_back" {
		t.Errorf("the text is %q", back)
	}
}
