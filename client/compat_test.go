package client

import (
	"errors"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestStatusFromALeaderOfAnEarlierReleaseIsUnderstood(t *testing.T) {
	const reason, wait = "db/1 on h1: exit 1 (try 2)", "waits for h2, which has its data (1 MB)"
	f := newFakeAgent()
	f.answer("GET /v1/status", AppStatus{App: "db", Why: reason, Rollout: topology.Rollout{Reason: reason}, Copies: []CopyStatus{
		{ID: "db/0", Host: "h2", Why: "host h2 does not answer; the copy " + wait},
		{ID: "db/1", Host: "h1", Why: "exit 1 (try 3)"},
	}})
	st, err := f.client().Status(t.Context(), "db")
	if err != nil || st.FailedCopy != "db/1" || st.WhyCopy != "db/1" || st.Copies[0].DataWait != wait || st.Copies[1].DataWait != "" {
		t.Errorf("%+v, %v", st, err)
	}
}

func TestNotFoundErrorOfAnEarlierReleaseIsUnderstood(t *testing.T) {
	for text, missing := range map[string]string{
		"drain host h9: there is no such host":                   "host",
		`delete app "a": there is no such app`:                   "app",
		"freeze app a: there is no such app; nothing was frozen": "",
	} {
		f := newFakeAgent()
		f.answer("/", api.Errorf(api.CodeNotFound, "%s", text))
		_, err := f.client().Delete(t.Context(), "a")
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Missing != missing {
			t.Errorf("%#v, want Missing %q", err, missing)
		}
	}
}
