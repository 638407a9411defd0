package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// No key of an update changes the version, so a deployed project restarts nothing.
func TestComposeUpdateOrderAndPullPolicyConvertWithoutANewVersion(t *testing.T) {
	const startFirst = "deploy: {update_config: {order: start-first}}"
	for keys, want := range map[string]string{
		"container_name: cron":                         "stop-first/",
		"deploy: {update_config: {order: stop-first}}": "stop-first/",
		"container_name: cron, " + startFirst:          "start-first/",
		"deploy: {update_config: {order: other}}":      "no effect",
		"pull_policy: if_not_present":                  "/missing",
		"pull_policy: never":                           "/never",
		"pull_policy: daily":                           "no effect",
	} {
		file := "services: {a: {image: x, " + keys + "}}"
		result := must(t, file, Options{})
		a := result.Intents.Apps[0]
		got := a.Update.Order + "/" + a.Run.Pull
		if got == "/" && strings.Contains(fmt.Sprint(result.Notes), "no effect") {
			got = "no effect"
		}
		if plain := must(t, "services: {a: {image: x}}", Options{}).Intents.Apps[0]; got != want || a.Version() != plain.Version() {
			t.Errorf("%s: %q, want %q; version %s, want %s", keys, got, want, a.Version(), plain.Version())
		}
	}
}

func TestHealthcheckHintNamesTheComposeKey(t *testing.T) {
	if a := must(t, "services: {a: {image: x, healthcheck: {test: x}}}", Options{}).Intents.Apps[0]; !spec.HasHealthcheck(a.WithDefaults()) {
		t.Errorf("not recognised: %+v", a)
	}
}

func TestContainerNameDoesNotForceStopFirstOnADeployedService(t *testing.T) {
	const file = "services: {a: {image: x, container_name: a}}"
	for _, order := range []string{"", intent.OrderStopFirst} { // release 0.3 has set no order
		first := must(t, file, Options{Set: "s"})
		first.Intents.Apps[0].Update.Order = order
		if changes := intent.Diff(first.Intents, must(t, file, Options{Set: "s", Apps: deployed("s", first)}).Intents); len(changes) > 0 {
			t.Errorf("deployed with the order %q: %+v", order, changes)
		}
	}
}

func TestFailureActionRollbackDiffersFromTheDefault(t *testing.T) {
	for keys, want := range map[string]string{"parallelism: 1": "", "failure_action: rollback": intent.OnFailureRollback} {
		app := must(t, "services: {a: {image: x, deploy: {update_config: {"+keys+"}}}}", Options{}).Intents.Apps[0]
		if got := app.WithDefaults().Update.OnFailure; got != want {
			t.Errorf("%s: on_failure is %q", keys, got)
		}
	}
}
