package senses

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// playUnit applies steps such as "signal failed failed job" or "list inactive dead start" to a running unit. It returns the
// states that rules saw, and then the counts of failures and automatic restarts.
func playUnit(steps string) string {
	u := &unitState{}
	u.applySignal(unitStatus{active: "active", sub: "running"}, 1, true)
	var seen []string
	for step := range strings.SplitSeq(steps, ", ") {
		words := append(strings.Fields(step), "")
		status, before := unitStatus{words[1], words[2], words[3] != ""}, u.active
		if words[0] == "signal" {
			u.applySignal(status, 1, true)
		} else {
			u.applyListing(unitListing{unitStatus: status, load: "loaded", startQueued: words[3] == "start"}, true)
		}
		if u.active != before {
			seen = append(seen, u.active)
		}
	}
	return fmt.Sprint(seen, u.failures, u.autoRestarts)
}

func TestUnitShowsOnlyStatesThatLast(t *testing.T) {
	for name, c := range map[string]struct{ steps, want string }{
		"a crash": {"signal failed failed, list failed failed, list failed failed", "[failed] 1 0"},
		"a crash that systemd 254 repairs": {
			"signal failed failed-before-auto-restart, signal activating auto-restart, signal active running", "[activating active] 0 1",
		},
		"a crash that systemd 243 repairs": {
			"signal failed failed, signal activating auto-restart, signal inactive dead job, signal active running", "[activating active] 0 1",
		},
		"a listing overtakes a signal": {"signal failed failed, list activating auto-restart, signal activating auto-restart", "[activating] 0 1"},
		"an exit that systemd repairs": {"signal inactive dead-before-auto-restart, signal activating auto-restart", "[activating] 0 0"},
		"the start limit": {
			"signal failed failed, signal activating auto-restart, signal failed failed job, list failed failed", "[activating failed] 1 1",
		},
		"a restart":                        {"signal deactivating stop job, signal inactive dead job, signal active running", "[] 0 0"},
		"a restart with an unclean stop":   {"signal failed failed job, list failed failed start, signal active running", "[activating active] 0 0"},
		"a crash, and a start at once":     {"signal failed failed, signal active running", "[] 1 0"},
		"a stop":                           {"signal inactive dead job, list inactive dead stop", "[inactive] 0 0"},
		"a start that waits, and is ended": {"list failed failed, list failed failed start, list failed failed", "[failed activating failed] 1 0"},
	} {
		if got := playUnit(c.steps); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestUnitFoundFailedCountsOnlyIfItFailedWhileRulesWatched(t *testing.T) {
	table := newUnitTable()
	failed := unitListing{unitStatus: unitStatus{active: "failed", sub: "failed"}, load: "loaded"}
	running := unitListing{unitStatus: unitStatus{active: "active", sub: "running"}, load: "loaded"}
	expect := func(when, name string, l unitListing, want int64) {
		t.Helper()
		u := table.trackUnit(name)
		if u.applyListing(l, table.listed); u.failures != want {
			t.Errorf("%s: %d failures, want %d", when, u.failures, want)
		}
	}
	expect("in the first listing", "web.service", failed, 0)
	expect("up again", "web.service", running, 0)
	table.listed = true
	expect("a unit that appears as failed", "new.service", failed, 1)

	table.markAllUnitsDirty()
	expect("after a lost connection", "web.service", failed, 1)
	table.setAlias("www.service", "web.service")
	expect("under a new alias", "www.service", failed, 0)

	expect("up again", "web.service", running, 1)
	table.reset()
	expect("after a time without rules", "web.service", failed, 1)

	for _, name := range []string{"dev-sda.device", "ganglion.check-web-0-1a2b3c4d.service", "ganglion.guard-1a2b3c4d.service", "ganglion.hook-1a2b3c4d.service"} {
		if table.trackUnit(name) != nil {
			t.Errorf("%s is tracked", name)
		}
	}
}

func TestUnitWithAValueThatIsNotKnownHasNoStateAndIsNotInUse(t *testing.T) {
	for _, u := range []unitState{
		{load: "loaded", active: "hibernating", hasRun: true},
		{load: "borrowed", active: "failed", hasRun: true, setup: &unitSetup{fileState: "enabled"}},
		{load: "loaded", active: "failed", hasRun: true, setup: &unitSetup{fileState: "bad"}},
		{active: "inactive", setup: &unitSetup{fileState: "suspended"}},
	} {
		readings := u.appendChanges(nil, "a.service", u.values(true, true, 0), 0)
		_, hasState := last(readings, reflexes.UnitState, "a.service")
		if inUse, _ := last(readings, reflexes.UnitInUse, "a.service"); hasState || inUse != reflexes.Bool(false) {
			t.Errorf("%+v: %v", u, readings)
		}
	}
}

func TestUnitNameIsDecodedFromItsDBusPath(t *testing.T) {
	for path, want := range map[string]string{
		unitPath + "web_2eservice":                          "web.service",
		unitPath + "_2d_2emount":                            "-.mount",
		unitPath + "ganglion_2dweb_2d2_2eservice":           "ganglion-web-2.service",
		unitPath + "systemd_2dfsck_40dev_2dx_5fy_2eservice": "systemd-fsck@dev-x_y.service",
	} {
		if name, ok := unitName(path); !ok || name != want {
			t.Errorf("%s: %q, %t", path, name, ok)
		}
	}
	for _, bad := range []string{"", unitPath, "/org/freedesktop/systemd1", unitPath + "x_2", unitPath + "x_zz", unitPath + "_"} {
		if name, ok := unitName(bad); ok {
			t.Errorf("%s: %q", bad, name)
		}
	}
}

func FuzzUnitName(f *testing.F) {
	f.Add(unitPath + "web_2eservice")
	f.Fuzz(func(t *testing.T, path string) {
		if name, ok := unitName(path); ok && (name == "" || len(name) >= len(path)) {
			t.Errorf("%q from %q", name, path)
		}
	})
}
