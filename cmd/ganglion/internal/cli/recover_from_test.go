package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
)

func TestRebuildPlanListsTheDumpOfAClusteredApp(t *testing.T) {
	var out strings.Builder
	plan := &client.Rebuild{Clusters: []string{"db"}, Copies: []client.RebuildCopy{{Copy: "db/0"}, {Copy: "cache/0"}}}
	printRebuild(&cli{out: &out}, plan, time.Now())
	for _, line := range []string{"db/0 will wait: the dump of db", "cache/0 has no backup"} {
		if !strings.Contains(out.String(), line) {
			t.Errorf("the plan lacks %q:\n%s", line, &out)
		}
	}
}
