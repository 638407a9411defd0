//go:build linux

package systemd

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A reload may come between the request for a unit and its start. The unit is then inactive, but has not ended.
func TestQueuedStartOutlastsAReload(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	web := specOf("web", 0, sh("exec sleep 1000"))
	start(t, d, web, 1)

	t.Run("copy", func(t *testing.T) {
		reloadWhileQueued(t, d, unitPrefix+"queued-", func() error {
			_, err := d.Start(ctxFor(t), specOf("queued", 0, web.Command), 1)
			return err
		})
	})
	t.Run("command", func(t *testing.T) {
		reloadWhileQueued(t, d, checkPrefix, func() error {
			_, err := d.Exec(ctxFor(t), web, sh("true"))
			return err
		})
	})
}

// reloadWhileQueued calls launch, which must start a unit with the prefix and succeed. It keeps the unit's start job in
// the queue of PID 1 during a reload.
func reloadWhileQueued(t *testing.T, d *Driver, prefix string, launch func() error) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	blocker := "blocker-" + nonce() + unitSuffix
	dropIns := filepath.Join("/run/systemd/system", prefix+unitSuffix+".d")
	must(os.Mkdir(dropIns, 0o755))
	defer os.RemoveAll(dropIns)
	must(os.WriteFile(filepath.Join(dropIns, "wait.conf"), []byte("[Unit]\nAfter="+blocker+"\n"), 0o644))
	must(tiertest.Run("", "systemctl", "daemon-reload"))
	must(tiertest.Run("", "systemd-run", "--no-block", "--collect", "--service-type=oneshot", "--unit", blocker, "sleep", "1000"))

	result := make(chan error, 1)
	go func() { result <- launch() }()
	waittest.Until(t, "the start is queued", func() bool {
		units, _ := d.bus.listUnits(ctxFor(t), prefix+"*")
		return slices.ContainsFunc(units, func(u listedUnit) bool { return u.JobID != 0 && u.Active == "inactive" })
	})
	must(tiertest.Run("", "systemctl", "daemon-reload"))
	// The driver reads signals in order. After another start, it has seen those of the reload.
	start(t, d, specOf("later"+nonce(), 0, sh("exec sleep 1000")), 1)

	must(tiertest.Run("", "systemctl", "stop", blocker))
	must(<-result)
}
