package removed

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

const day = 24 * time.Hour

// clockedHost is a Store with clocks that the test sets.
type clockedHost struct {
	t      *testing.T
	apps   string
	store  *Store
	wall   time.Time
	uptime time.Duration
}

// boot opens a new Store, whose wall clock differs by step.
func (h *clockedHost) boot(step time.Duration) {
	h.wall, h.uptime, h.store = h.wall.Add(step), 0, Open(h.apps)
	h.store.deadlines.clock = func() (time.Time, time.Duration) { return h.wall, h.uptime }
	h.store.List()
}

func (h *clockedHost) pass(d time.Duration) {
	h.t.Helper()
	h.wall, h.uptime = h.wall.Add(d), h.uptime+d
	if err := h.store.SaveDeadlines(); err != nil {
		h.t.Fatal(err)
	}
}

func (h *clockedHost) removeCopy() {
	h.t.Helper()
	dir := filepath.Join(h.apps, "0")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "rows"), nil, 0o600)); err != nil {
		h.t.Fatal(err)
	}
	root, err := os.OpenRoot(h.apps)
	if err != nil {
		h.t.Fatal(err)
	}
	defer root.Close()
	if err := h.store.SoftDeleteDir(root, "0", "db", "0"); err != nil {
		h.t.Fatal(err)
	}
}

// Each case begins two days after the removal, so five days remain.
func TestKeptDataAgesWhateverTheWallClockShows(t *testing.T) {
	const years = 20 * 365 * day
	for name, c := range map[string]struct {
		happen func(h *clockedHost)
		left   time.Duration
	}{
		"nothing":                   {func(*clockedHost) {}, 5 * day},
		"a short reboot":            {func(h *clockedHost) { h.boot(time.Hour) }, 5*day - time.Hour},
		"the clock is set forward":  {func(h *clockedHost) { h.wall = h.wall.Add(years) }, 5 * day},
		"the clock is set back":     {func(h *clockedHost) { h.wall = h.wall.Add(-years) }, 5 * day},
		"a boot with a clock ahead": {func(h *clockedHost) { h.boot(years) }, 5 * day},
		"a boot without a clock": {func(h *clockedHost) {
			h.boot(-years)
			h.pass(day)
			h.wall = h.wall.Add(years)
		}, 4 * day},
		"a power cut after a step": {func(h *clockedHost) {
			h.wall = h.wall.Add(years)
			h.store.List()
			h.boot(0)
		}, 5 * day},
		"a file of release 0.6": {func(h *clockedHost) {
			os.Remove(h.store.deadlinesPath())
			h.boot(day)
		}, 4 * day},
	} {
		t.Run(name, func(t *testing.T) {
			h := &clockedHost{t: t, apps: filepath.Join(t.TempDir(), "apps"), wall: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
			h.boot(0)
			h.removeCopy()
			h.pass(2 * day)

			c.happen(h)
			list := h.store.List()
			if len(list) != 1 || list[0].Until.Sub(h.wall) != c.left {
				t.Fatalf("at %s: %+v, want one entry with %s left", h.wall, list, c.left)
			}
			if err := h.store.Delete(list[0]); err != nil {
				t.Fatal(err)
			}
			if left, err := os.ReadDir(h.store.Dir()); len(left) > 0 {
				t.Errorf("after the last entry: %v, %v", left, err)
			}
		})
	}
}
