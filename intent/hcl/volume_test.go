package hcl

import (
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestVolumeBlocksAreParsedAndValidated(t *testing.T) {
	read := func(blocks string) (intent.Intents, error) {
		return Parse("a.hcl", []byte("app \"redis\" {\n  run { command = [\"redis-server\"] }\n"+blocks+"\n}\n"))
	}
	in, err := read("volume \"data\" {\n path = \"/var/lib/redis\"\n on_loss = \"empty\"\n}\nvolume \"state\" {}")
	want := map[string]intent.Volume{"data": {Path: "/var/lib/redis", OnLoss: intent.OnLossEmpty}, "state": {}}
	if err != nil || !reflect.DeepEqual(in.Apps[0].Volumes, want) {
		t.Errorf("got %+v, %v", in, err)
	}
	for _, c := range []struct{ blocks, at, why string }{
		{`volume { path = "/srv" }`, "a.hcl:3:", "name"},
		{`volume "data" { paht = "/srv" }`, "a.hcl:3:17", "path"},
		{`volume "data" { path = "srv" }`, "a.hcl:3:24", "not an absolute path"},
		{`volume "data" { on_loss = "wiat" }`, "a.hcl:3:27", `did you mean "wait"?`},
		{"volume \"data\" {}\nvolume \"data\" {}", "a.hcl:4:8", "declared twice"},
		{"volume \"a\" {}\nvolume \"b\" {}", "a.hcl:4:8", "only one volume can be STATE_DIR"},
		{"volume \"a\" {\n mirror { every = \"10ms\" }\n}", "a.hcl:4:19", "want 1s to 24h"},
		{"volume \"a\" {\n mirror { hosts = 4 }\n}", "a.hcl:4:19", "3"},
		{"volume \"a\" {\n backup {}\n}", "a.hcl:4:", "the name of a backup target is required"},
		{"volume \"a\" {\n backup {\n to = \"x\"\n schedule = \"often\"\n}\n}", "a.hcl:6:", "often"},
		{`volume "a" { on_loss = "mirror" }`, "a.hcl:3:", "the volume has no mirror"},
		{"volume \"a\" {\n on_loss = \"mirror\"\n mirror {}\n}", "a.hcl:4:", "add singleton = true"},
		{"volume \"a\" {\n mirror {}\n}\nvolume \"b\" {\n path = \"/srv\"\n mirror { hosts = 2 }\n}", "a.hcl:8:", "declare it once"},
	} {
		_, err := read(c.blocks)
		if err == nil || !strings.HasPrefix(err.Error(), c.at) || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: got %v, want %s … %s", c.blocks, err, c.at, c.why)
		}
	}
}
