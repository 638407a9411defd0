package agent

import (
	"errors"
	"net/url"
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestUserRollbackAfterAutomaticRollbackKeepsTheGoodVersion: the mesh rolls back a failing version. A user's rollback after that
// reports this and keeps the good version. An earlier version must be named explicitly.
func TestUserRollbackAfterAutomaticRollbackKeepsTheGoodVersion(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	web := sleeper("web", 1)
	web.Update = intent.Update{HealthyFor: 50 * intent.Millisecond, Deadline: 5 * intent.Second}
	web.Restart.Limit = 1
	var versions []string
	for _, command := range []string{"1000", "2000", "no number"} {
		web.Run.Command = []string{"sleep", command}
		versions = append(versions, h.apply(t, web).Versions["web"])
		h.awaitOutcome(t, "web")
	}
	rollback := func(to string) (r api.RollbackResponse) {
		t.Helper()
		if err := h.Post(t.Context(), "/v1/apps/web/rollback", nil, api.RollbackRequest{To: to}, &r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := rollback("")
	if r.GivenUp != versions[2] || r.Why == "" || r.Earlier != versions[0] || r.Versions["web"] != versions[1] || len(r.Changes) != 0 {
		t.Errorf("%+v; the versions are %v", r, versions)
	}
	if st := h.awaitReady(t, "web", 1); st.Version != versions[1] {
		t.Errorf("web has version %s, want %s", st.Version, versions[1])
	}
	r = rollback(versions[0])
	if r.GivenUp != "" || r.From != versions[1] || r.Versions["web"] != versions[0] || len(r.Changes) != 1 || r.Changes[0].Fields[0].Path != "run.command" {
		t.Errorf("%+v; the versions are %v", r, versions)
	}
}

// awaitOutcome waits until the change of an app has ended, well or not.
func (h *host) awaitOutcome(t *testing.T, app string) {
	t.Helper()
	waittest.For(t, "end of the rollout", func() error {
		var st topology.AppStatus
		if err := h.Get(t.Context(), "/v1/status", url.Values{"app": {app}}, &st); err != nil {
			return err
		}
		if st.Rollout.Outcome == "" {
			return errors.New(string(st.State))
		}
		return nil
	})
}

// TestReapplyingExportedDeclarationsChangesNothing: the mesh's declarations, printed as a file and applied again, change
// nothing. They include a count that scale has changed.
func TestReapplyingExportedDeclarationsChangesNothing(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	var in intent.Intents
	read := func(q url.Values) (got intent.Intents) {
		t.Helper()
		if err := h.Get(t.Context(), "/v1/intents", q, &got); err != nil {
			t.Fatal(err)
		}
		return got
	}
	in.Apps = []intent.App{sleeper("api", 0), sleeper("web", 0)}
	in.Apps[1].Run.Env = map[string]string{"SECRET": "x${copy.n}\n"}
	in.Reflexes = []intent.Reflex{{Name: "shed", When: "host.cpu.busy_ratio > 0.99", Act: []intent.Action{{Op: "restart", Target: "web"}}}}
	in.Senses = []intent.Sense{{Name: "conf", Files: []string{"/etc/nosuch"}}}
	var first api.ApplyResponse
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in, Set: "site"}, &first); err != nil {
		t.Fatal(err)
	}
	if err := h.Post(t.Context(), "/v1/apps/web/scale", nil, api.ScaleRequest{Count: 1}, &first); err != nil || len(first.Changes) != 1 ||
		!reflect.DeepEqual(first.Changes[0].Fields, []intent.FieldChange{{Path: "count", From: 0.0, To: 1.0}}) {
		t.Errorf("scale: %+v, %v", first.Changes, err)
	}
	for _, q := range []url.Values{
		nil, {"set": {"site"}}, {"name": {"web"}}, {"name": {"reflex/shed"}},
		{"name": {"sense/conf"}}, {"name": {"web"}, "version": {first.Versions["web"]}},
	} {
		text, err := hcl.Print(read(q))
		if err != nil {
			t.Fatal(err)
		}
		again, err := hcl.Parse("again.hcl", text)
		if err != nil {
			t.Fatal(err)
		}
		var second api.ApplyResponse
		if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: again}, &second); err != nil || len(second.Changes) > 0 || len(text) == 0 {
			t.Errorf("%v: %+v, %v\n%s", q, second.Changes, err, text)
		}
	}
	for _, q := range []url.Values{{"name": {"none"}}, {"name": {"reflex/none"}}, {"name": {"sense/none"}}, {"name": {"web"}, "version": {"none"}}} {
		if err := h.Get(t.Context(), "/v1/intents", q, nil); api.CodeOf(err) != api.CodeNotFound {
			t.Errorf("%v: %v", q, err)
		}
	}
	if got := read(url.Values{"set": {"other"}}); !reflect.DeepEqual(got, intent.Intents{}) {
		t.Errorf("of another set: %+v", got)
	}
	if err := h.Post(t.Context(), "/v1/apps/none/scale", nil, api.ScaleRequest{}, nil); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("scale none: %v", err)
	}
	if err := h.Post(t.Context(), "/v1/apps/web/scale", nil, api.ScaleRequest{Count: -1}, nil); api.CodeOf(err) != api.CodeInvalid {
		t.Errorf("scale to -1: %v", err)
	}
}
