package agent

import (
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// The apps have no copies, so no backup runs.
func TestLimitedTokenCannotWeakenABackup(t *testing.T) {
	t.Parallel()
	h, admin := targetHost(t, "password")
	h.declareTarget(t, intent.BackupTarget{Name: "nas", Repository: t.TempDir() + "/absent", Password: "pw", Check: rarely()})
	shop := func(volume string, b *intent.Backup) api.ApplyRequest {
		app := sleeper("shop", 0)
		app.Update.HealthyFor = intent.Millisecond
		if volume != "" {
			app.Volumes = map[string]intent.Volume{volume: {Path: "/srv/" + volume, Backup: b}}
		}
		return api.ApplyRequest{Set: "shop", Intents: intent.Intents{Apps: []intent.App{app}}}
	}
	apply := func(by *wire.Client, req api.ApplyRequest) (resp api.ApplyResponse) {
		t.Helper()
		if err := by.Post(t.Context(), "/v1/apply", nil, req, &resp); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the version is proved", func() bool {
			st, err := admin.Status(t.Context(), "shop")
			return err == nil && st.Rollout.Outcome == topology.OutcomeDone
		})
		return resp
	}
	keep := func(k intent.Keep) *intent.Backup { return &intent.Backup{To: "nas", Keep: k} }
	week := keep(intent.Keep{Daily: 7})
	apply(h.Client, shop("", nil))
	apply(h.Client, shop("data", week))

	token := unconfinedToken("ci")
	token.Set = "shop"
	ci := h.login(t, token).at(t, h)
	for text, req := range map[string]api.ApplyRequest{
		"end the backup of app shop:": shop("data", nil),
		"shorten backup.keep":         shop("data", keep(intent.Keep{Last: 100})),
		"the source of the backup":    shop("data", &intent.Backup{To: "nas", Keep: week.Keep, Files: true}),
		"change the schedule":         shop("data", &intent.Backup{To: "nas", Keep: week.Keep, Schedule: "@yearly"}),
		"the backup target other":     shop("data", &intent.Backup{To: "other", Keep: week.Keep}),
		"a rollback would remove":     shop("renamed", week),
		"which would end its backup":  {Set: "shop", Prune: true},
	} {
		failsWith(t, ci.Post(t.Context(), "/v1/plan", nil, req, nil), api.CodeDenied, text)
		failsWith(t, ci.Post(t.Context(), "/v1/apply", nil, req, nil), api.CodeDenied, text)
	}
	pipeline := client.New(hidden.With(client.Config{}, ci))
	_, err := pipeline.Delete(t.Context(), "shop")
	failsWith(t, err, api.CodeDenied, "which would end its backup")
	failsWith(t, ci.Post(t.Context(), "/v1/apps/shop/rollback", nil, api.RollbackRequest{}, nil), api.CodeDenied, "end the backup")

	longer := shop("data", keep(intent.Keep{Daily: 14}))
	longer.Prune = true
	apply(ci, longer)

	// With all rights, the same changes are risks. The rollback only warns, because it leaves no volume to back up.
	has := func(lines []string, text string) {
		t.Helper()
		if !slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, text) }) {
			t.Errorf("want %q in %q", text, lines)
		}
	}
	var plan topology.Preview
	if err := h.Post(t.Context(), "/v1/plan", nil, shop("data", nil), &plan); err != nil {
		t.Fatal(err)
	}
	has(plan.Warnings, "shop loses its backup")
	has(plan.Warnings, "shop loses its mirror")
	shorter := shop("data", week)
	failsWith(t, h.Post(t.Context(), "/v1/apply", nil, shorter, nil), api.CodeRejected, "--accept shorter-keep")
	shorter.Accept = []api.RiskKind{api.RiskShorterKeep}
	has(apply(h.Client, shorter).BackupWarnings, "shop gets a shorter keep")
	failsWith(t, h.Post(t.Context(), "/v1/apply", nil, shop("data", nil), nil), api.CodeRejected, "--accept backup-ends")
	var back api.RollbackResponse
	if err := h.Post(t.Context(), "/v1/apps/shop/rollback", nil, api.RollbackRequest{}, &back); err != nil {
		t.Fatal(err)
	}
	has(back.BackupWarnings, "shop loses its backup")
}
