package decide

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestSourcesMustBePinnedToADigest(t *testing.T) {
	in := intent.Intents{Apps: []intent.App{{Name: "web", Files: map[string]intent.File{"/srv": {Source: "./html"}}}}}
	out, err := ResolvePinnedDigests(in, []topology.Pin{{Source: syntax.SourcePin("./html"), Digest: "sha256:1"}}, nil)
	if err != nil || out.Apps[0].Files["/srv"].Source != "sha256:1" {
		t.Errorf("%+v: %v", out, err)
	}
	if _, err := ResolvePinnedDigests(in, nil, nil); err == nil || !strings.Contains(err.Error(), "m.PinSource") {
		t.Errorf("without a pin: %v", err)
	}
}
