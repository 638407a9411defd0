package client

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestRolledBackImageIsRecognizedFromTheAppsHistory(t *testing.T) {
	good, bad := api.AppVersion{Digest: "good", Outcome: "done"}, api.AppVersion{Digest: "bad", Outcome: "done"}
	back, failed := api.AppVersion{Digest: "good", Outcome: "done", Back: true}, api.AppVersion{Digest: "bad", Outcome: "rolledback"}
	for name, c := range map[string]struct {
		history []api.AppVersion // the newest first
		want    bool
	}{
		"it was never tried":      {[]api.AppVersion{good}, false},
		"the mesh rolled it back": {[]api.AppVersion{good, failed, good}, true},
		"a user rolled it back":   {[]api.AppVersion{back, bad, good}, true},
		"it worked later":         {[]api.AppVersion{good, bad, failed}, false},
	} {
		if got := wasRolledBack(c.history, "bad"); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
