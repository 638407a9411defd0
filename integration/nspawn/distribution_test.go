//go:build linux

package nspawn

import (
	"testing"
)

// TestPrivateUserOwnsItsFiles runs below the packaged unit, with the directories of copies on a
// real file system: an overlay has no id-mapped mounts, which systemd 257 uses where it can.
func TestPrivateUserOwnsItsFiles(t *testing.T) {
	t.Parallel()
	for name, opt := range map[string]Options{
		"Debian 13":                          {Debian: Debian13, Disk: "/var/lib"},
		"Debian 12 with a disk for data_dir": {Disk: "/var/lib/ganglion"},
	} {
		t.Run(name, func(t *testing.T) {
			a := agent{Host: Boot(t, opt), t: t}
			startPackagedAgent(t, a.Host)
			for app, kind := range map[string]string{"plain": "", "single": "singleton = true"} {
				a.apply(`app "` + app + `" {
					` + kind + `
					run { command = ["sleep", "1000"] }
					volume "data" { path = "/srv/data" }
					update { healthy_for = "1s" }
				}`)
				write := func(want string) {
					t.Helper()
					a.pid(app)
					const script = "printf x >>/srv/data/f; cp /bin/cat $STATE_DIR; $STATE_DIR/cat /srv/data/f"
					if got := a.must("ganglion", "exec", app, "--", "sh", "-ec", script); got != want {
						t.Errorf("%s reads %q, want %q", app, got, want)
					}
				}
				want := "x"
				write(want)
				if got := a.property(a.units(app)[0], "OOMPolicy"); got != "continue" {
					t.Errorf("a worker that is killed for memory ends all of %s: OOMPolicy=%s", app, got)
				}
				// Restored files belong to root, and those of release 0.2 on systemd 257 to nobody.
				for _, owner := range []string{"0:0", "65534:65534"} {
					a.must("ganglion", "stop", app)
					a.must("sh", "-c", "chown -R "+owner+" /var/lib/private/ganglion*/apps/"+app+"/0")
					a.must("ganglion", "start", app)
					want += "x"
					write(want)
				}
			}
		})
	}
}
