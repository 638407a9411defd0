package compose

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

func TestSensesAndReflexesOfComposeEqualThoseOfGoAndOfShow(t *testing.T) {
	got := must(t, shopWith(places{
		"project": `{sense: {oom: {files: [/var/log/a.log], match: '^\d+ "OOM"$$'}, is_up: {command: /bin/probe "a b", every: 5s}},
  reflex: {
    log: {scope: "sense:oom", when: "sense.count > 0 && sense.subject.endsWith('sense.oom.log')", act: ['restart("web")']},
    other: {scope: "sense:shared", when: "sense.ok && sense.shared.ok", act: ['emit("a")']},
    peer: {scope: "peer:*", when: "peer.state == 'failed'", once: yes, act: ['run("/bin/tell")']}}}`,
		"web": `{reflex: {down: {when: "!sense.is-up.ok && sense.oom.exists", clear: sense.is-up.ok, for_checks: 5/10, every: 2s, act: ['restart()']}}}`,
	}), Options{}).Intents

	var m intent.Mesh
	m.Sense(intent.Sense{Name: "shop-oom", Files: []string{"/var/log/a.log"}, Match: `^\d+ "OOM"$`})
	m.Sense(intent.Sense{Name: "shop-is-up", Command: []string{"/bin/probe", "a b"}, Every: 5 * intent.Second})
	m.Reflex(intent.Reflex{
		Name: "shop-log", Scope: "sense:shop-oom", When: "sense.count > 0 && sense.subject.endsWith('sense.oom.log')",
		Act: []intent.Action{{Op: "restart", Target: "shop-web"}},
	})
	m.Reflex(intent.Reflex{Name: "shop-other", Scope: "sense:shared", When: "sense.ok && sense.shared.ok", Act: []intent.Action{{Op: "emit", Target: "a"}}})
	m.Reflex(intent.Reflex{Name: "shop-peer", Scope: "peer:*", When: "peer.state == 'failed'", Once: true, Act: []intent.Action{{Op: "run", Target: "/bin/tell"}}})
	want := m.Intents()
	want.Apps = got.Normalize().Apps
	for i := range want.Apps {
		if app := &want.Apps[i]; app.Service == "web" {
			app.Reflexes = []intent.Reflex{{
				Name: "down", When: "!sense.shop-is-up.ok && sense.shop-oom.exists", Clear: "sense.shop-is-up.ok",
				ForChecks: "5/10", Every: 2 * intent.Second, Act: []intent.Action{{Op: "restart"}},
			}}
		}
	}
	if changes := intent.Diff(want, got); len(changes) > 0 {
		t.Errorf("Compose differs from Go: %+v", changes)
	}

	shown, err := hcl.Print(want.Normalize())
	if err != nil {
		t.Fatal(err)
	}
	if again, err := hcl.Parse("shown.hcl", shown); err != nil || len(intent.Diff(want, again)) > 0 {
		t.Errorf("%v, or other declarations, from\n%s", err, shown)
	}
}

func TestInvalidSenseOfAProjectIsRefused(t *testing.T) {
	for sense, want := range map[string]string{
		`{files: [/a], match: "("}`:          "missing closing )",
		`{files: [/a], match: a, tree: yes}`: "remove tree",
	} {
		if _, err := convert(t, shopWith(places{"project": "{sense: {oom: " + sense + "}}"}), Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", sense, err, want)
		}
	}
}
