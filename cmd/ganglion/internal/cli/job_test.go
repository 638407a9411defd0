package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestApplySummaryDescribesJobs(t *testing.T) {
	in := intent.Intents{Apps: []intent.App{{Name: "job", Once: true}}}
	if got := applySummary(map[string]string{"job": "v1"}, in); got != "job v1 is done" {
		t.Errorf("%q", got)
	}
	in.Apps = append(in.Apps, intent.App{Name: "web"})
	if got := applySummary(map[string]string{"job": "v1", "web": "v2"}, in); !strings.Contains(got, "or are done") {
		t.Errorf("%q", got)
	}
}
