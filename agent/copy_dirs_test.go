package agent

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A copy's data is removed only if it is known to belong to a deleted app. It stays if another
// mesh or an older agent left it, or if a restore brought the app back.
func TestOnlyDataOfDeletedAppsIsStale(t *testing.T) {
	db := topology.CopyKey{App: "db"}
	placed := func(created uint64) []state.Assignment {
		return []state.Assignment{{Placement: state.Placement{App: "db"}, Created: created}}
	}
	for _, c := range []struct {
		name    string
		before  appCreationIndexByCopy
		created uint64 // of the app that is placed now
		stale   bool
		after   uint64
	}{
		{"nothing is known", nil, 20, false, 20},
		{"an older agent did not say of which app it is", appCreationIndexByCopy{db: 0}, 20, false, 20},
		{"an older voter does not say which app it is", appCreationIndexByCopy{db: 10}, 0, false, 10},
		{"the same app", appCreationIndexByCopy{db: 20}, 20, false, 20},
		{"deleted and declared again", appCreationIndexByCopy{db: 10}, 20, true, 10},
		{"an earlier one was restored", appCreationIndexByCopy{db: 20}, 10, false, 20},
	} {
		k := c.before.withAssignedCopies(placed(c.created))
		if got := k.isFromDeletedApp(db, c.created); got != c.stale || k[db] != c.after {
			t.Errorf("%s: stale %t, noted as of %d; want %t, %d", c.name, got, k[db], c.stale, c.after)
		}
	}
}

// TestDataIsRemovedWithItsApp: data that a host kept in another mesh is available in the next one. It
// is removed with its app, even if the app is declared again at once.
func TestDataIsRemovedWithItsApp(t *testing.T) {
	var file string
	h := startHost(t, "h1", func(c *Config) {
		file = filepath.Join(c.DataDir, "apps", "db", "0", "state", "file")
		write(t, file)
	})
	h.init(t)
	waittest.For(t, "a member", func() error {
		if memberOf(h.agent) == nil {
			return errors.New("not yet")
		}
		return nil
	})
	m := memberOf(h.agent)
	there := func(when string, want bool) {
		t.Helper()
		if _, err := os.Stat(file); (err == nil) != want {
			t.Errorf("%s: %v", when, err)
		}
	}
	remove := func() {
		t.Helper()
		if err := h.Delete(t.Context(), "/v1/apps/db", nil); err != nil {
			t.Fatal(err)
		}
	}
	m.housekeeper().purgeDeletedApps(t.Context())
	there("of another mesh", true)

	h.apply(t, sleeper("db", 1))
	h.awaitReady(t, "db", 1)
	there("an app of that name", true)
	first := m.assignments.stored().Assignments[0].Created
	remove()
	h.apply(t, sleeper("db", 1))
	waittest.For(t, "declared again", func() error {
		held := m.assignments.stored()
		if held.Kept[topology.CopyKey{App: "db"}] == first {
			return errors.New("it still has the data of the one before")
		}
		return nil
	})
	there("declared again", false)
	moved := m.driver.removed.List()
	if len(moved) != 1 || moved[0].App != "db" || moved[0].Until.Before(time.Now().Add(7*24*time.Hour-time.Minute)) {
		t.Fatalf("kept of the one before: %+v", moved)
	}
	if told := eventsOf(t, h, "app.db.0.data_removed"); !strings.Contains(told, moved[0].Path) {
		t.Errorf("the event does not name %s: %s", moved[0].Path, told)
	}
	h.awaitReady(t, "db", 1)
	h.bringBack(t, moved[0].Path, "db")
	there("brought back", true)

	write(t, file)
	h.stop(t)
	h.run(t)
	h.awaitReady(t, "db", 1)
	there("after a restart of the agent", true)
	h.renames(t, "db", "store")
	waittest.For(t, "db gone", func() error {
		if err := h.Get(t.Context(), "/v1/status", url.Values{"app": {"db"}}, nil); api.CodeOf(err) != api.CodeNotFound {
			return errors.New("still there")
		}
		m = memberOf(h.agent)
		m.housekeeper().purgeDeletedApps(t.Context())
		if _, err := os.Stat(filepath.Join(h.cfg.DataDir, "apps", "db")); !os.IsNotExist(err) {
			return errors.New("its directory is")
		}
		return nil
	})
	if left := m.assignments.stored().Kept; len(left) != 1 {
		t.Errorf("%v are noted, want that of the app that is there", left)
	}
	if moved := m.driver.removed.List(); len(moved) != 2 {
		t.Errorf("kept of two apps: %+v", moved)
	}
}

// renames gives an app another name in its set, and checks that the plan and the apply
// say what becomes of its data.
func (h *host) renames(t *testing.T, from, to string) {
	t.Helper()
	req := api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{sleeper(from, 1)}}, Set: "site"}
	if err := h.Post(t.Context(), "/v1/apply", nil, req, nil); err != nil {
		t.Fatal(err)
	}
	req.Intents.Apps, req.Prune = []intent.App{sleeper(to, 1)}, true
	good := func(list []topology.AppData) error {
		if len(list) != 1 || list[0].App != from || list[0].Host != h.cfg.Name ||
			list[0].Bytes == 0 || list[0].Kept != filepath.Join(h.cfg.DataDir, "removed", from) {
			return fmt.Errorf("data that goes: %+v", list)
		}
		return nil
	}
	waittest.For(t, "the plan names the data", func() error {
		var preview topology.Preview
		if err := h.Post(t.Context(), "/v1/plan", nil, req, &preview); err != nil {
			return err
		}
		return good(preview.Data)
	})
	if err := h.Post(t.Context(), "/v1/apply", nil, req, nil); api.CodeOf(err) != api.CodeRejected {
		t.Fatalf("a prune of data that is not accepted: %v", err)
	}

	var resp api.ApplyResponse
	req.Accept = []api.RiskKind{api.RiskPruneData}
	if err := h.Post(t.Context(), "/v1/apply", nil, req, &resp); err != nil {
		t.Fatal(err)
	}
	if err := good(resp.Data); err != nil {
		t.Error(err)
	}
}

// bringBack runs the line of docs/data.md that brings data back, from the old directory of a copy.
func (h *host) bringBack(t *testing.T, from, app string) {
	t.Helper()
	page, err := os.ReadFile("../docs/data.md")
	if err != nil {
		t.Fatal(err)
	}
	line := regexp.MustCompile(`ganglion cp /var/lib/ganglion/removed/shop/[^/]+(\S+) store:(\S+)`).FindStringSubmatch(string(page))
	if line == nil {
		t.Fatal("docs/data.md has no such line")
	}
	if err := client.New(hidden.With(client.Config{}, h.Client)).CopyTo(t.Context(), from+line[1], app, line[2], client.CopyOptions{}); err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, file string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte("data"), 0o644)); err != nil {
		t.Fatal(err)
	}
}
