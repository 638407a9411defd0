package pairs

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// excused lists the routes that no operation draws, by the reason.
var excused = map[string][]string{
	"they change nothing": {
		"POST /v1/plan", "POST /v1/live-plan", "POST /v1/measure", "POST /v1/live/{set}/runs/{run}/replay",
		"POST /v1/notifies/{name}/test", "POST /v1/images/{digest}/check",
		"POST /v1/backup-files/{app}/{host}", "POST /v1/local/backup-files/{app}", "POST /v1/reflexes/try",
	},
	"it runs the handlers of routes that are drawn": {"POST /v1/batch"},
	"a live program changes apps by the command of apply": {
		"POST /v1/live/{set}", "DELETE /v1/live/{set}", "POST /v1/live/{set}/pause", "POST /v1/live/{set}/resume", "POST /v1/live/{set}/approve",
	},
	"virtual hosts run no command of a user": {
		"POST /v1/exec/{app}", "POST /v1/local/exec/{app}/{n}", "POST /v1/one-offs/{app}",
		"POST /v1/one-offs/{app}/{host}/{id}", "POST /v1/local/one-offs/{app}/{id}",
	},
	"a drawn operation, or the start of a history, calls them": {
		"POST /v1/init", "POST /v1/local/cp/{app}/{n}", "POST /v1/artifacts/{digest}/spread",
	},
	"it only restarts agents, as a fault does, and no app of a history asks for a label or a path": {"DELETE /v1/host-blocks/{name}"},
	"they concern packages, and no volume": {
		"POST /v1/artifacts/prune", "POST /v1/local/artifacts/prune", "DELETE /v1/artifacts/{digest}",
		"DELETE /v1/local/artifacts/{digest}", "POST /v1/images", "DELETE /v1/images/{name}",
		"POST /v1/artifacts/{digest}/signatures", "POST /v1/signing", "POST /v1/signing/keys", "DELETE /v1/signing/keys/{name}",
	},
	"it only records an event, for which no rule of a history listens": {"POST /v1/local/events"},
	"they neither stop nor move a copy": {
		"DELETE /v1/ingress", "POST /v1/certificates/renew", "DELETE /v1/notifies/{name}", "DELETE /v1/tokens/{id}", "DELETE /v1/secrets/{name}",
		"DELETE /v1/reflexes/{name}", "DELETE /v1/senses/{name}", "POST /v1/local/reflexes/mute", "POST /v1/local/reflexes/reset",
		"POST /v1/backup-targets/{name}/mesh", "POST /v1/backup-targets/{name}/init",
	},
}

// A route for agents alone needs no entry, because the agents of a history call it.
func TestRandomTestsCoverEveryWritingRoute(t *testing.T) {
	source, err := os.ReadFile("../../agent/internal/server/routes.go")
	must(t, err)
	page, err := os.ReadFile("../../docs/internals/agent-api.md") // its generated column has the right of each route
	must(t, err)
	ofAgents := strings.Join(regexp.MustCompile(`(?m)^\|[^|]+\| agent \|`).FindAllString(string(page), -1), "")
	listed := slices.Concat(slices.Collect(maps.Values(excused))...)
	for _, op := range slices.Concat(operations, projectOperations) {
		listed = append(listed, op.routes...)
	}
	for _, m := range regexp.MustCompile(`HandleFunc\("([^"]+)"`).FindAllStringSubmatch(string(source), -1) {
		if i := slices.Index(listed, m[1]); i >= 0 {
			listed = slices.Delete(listed, i, i+1)
		} else if !strings.HasPrefix(m[1], "GET ") && !strings.Contains(ofAgents, "`"+m[1]+"`") {
			t.Errorf("no history draws %s; add it to operations, or to excused with a reason", m[1])
		}
	}
	if len(listed) > 0 {
		t.Errorf("listed twice, or no routes: %q", listed)
	}
}
