package agent

import (
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/internal/server"
)

// compareRightsOfRoutes checks that each route has exactly one row in the pages on the API, and that the row has its right. With
// -update, it writes the rights.
func compareRightsOfRoutes(t *testing.T, routes []server.Route) {
	unlisted := map[string]string{}
	for _, route := range routes {
		unlisted[route.Pattern] = route.Right
	}

	for _, file := range []string{"../docs/api.md", "../docs/internals/agent-api.md"} {
		published, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		switch want := fillInRights(t, string(published), unlisted); {
		case want == string(published):
		case *updateDocs:
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		default:
			t.Errorf("the rights in %s are not current; run make docs", file)
		}
	}

	for pattern := range unlisted {
		t.Errorf("%s has no row in docs/api.md or docs/internals/agent-api.md", pattern)
	}
}

// fillInRights returns a page with the second column of its tables of routes filled in. It deletes their routes from unlisted,
// which maps routes to rights.
func fillInRights(t *testing.T, page string, unlisted map[string]string) string {
	var out strings.Builder
	inTable := false
	for line := range strings.Lines(page) {
		inTable = strings.HasPrefix(line, "| route | right |") || inTable && strings.HasPrefix(line, "|")
		if !inTable || !strings.HasPrefix(line, "| `") {
			out.WriteString(line)
			continue
		}

		cells := strings.SplitN(line, "|", 4) // nothing, the routes, the right, the rest
		right := ""
		for quoted := range strings.SplitSeq(cells[1], ",") {
			pattern := strings.Trim(quoted, " `")
			needed, ok := unlisted[pattern]
			if !ok {
				t.Errorf("%s is no route, or has two rows", pattern)
				continue
			}
			if right != "" && needed != right {
				t.Errorf("%s needs another right than the route before it; give it a row of its own", pattern)
			}
			right = needed
			delete(unlisted, pattern)
		}
		cells[2] = " " + right + " "
		out.WriteString(strings.Join(cells, "|"))
	}
	return out.String()
}
