//go:build linux

package nspawn

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// None of these programs flushes a file. saver has few files, and job has many. The stop signal goes
// to all processes of a unit, so it could also reach the child that saves.
const unflushedApps = `
app "saver" {
  run { command = ["sh", "-c", "cd $STATE_DIR; echo x >>starts; save() { trap '' TERM; seq 100000 >saved; exit; }; trap save TERM; sleep 1000 & wait"] }
  volume "data" {}
  secret "key" {}
  update { healthy_for = "1s" }
}`

const unflushedJob = `
app "job" {
  once = true
  run { command = ["sh", "-ec", "cd $STATE_DIR; seq 100000 | split -l 1000"] }
  volume "data" {}
}`

// TestDataOfCompletedCommandsSurvivesAPowerCut cuts the power right after each command has reported success: durable
// writes (S1).
func TestDataOfCompletedCommandsSurvivesAPowerCut(t *testing.T) {
	t.Parallel()
	for _, fs := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(fs, func(t *testing.T) {
			a := agent{Host: Boot(t, Options{Debian: Debian13, Disk: "/var/lib", FileSystem: fs}), t: t}
			startPackagedAgent(t, a.Host)
			a.must("systemctl", "enable", "ganglion.service")
			cutAfter := func(args ...string) {
				t.Helper()
				a.must(append([]string{"ganglion"}, args...)...)
				CutPower(t, a.Host)
				a.PowerOn(t)
				a.awaitMesh()
			}
			whole := func(files string) {
				t.Helper()
				a.must("bash", "-c", "cat "+dataDir+"/apps/"+files+" | cmp - <(seq 100000)")
			}
			a.must("ganglion", "secret", "generate", "key")
			a.must("ganglion", "apply", a.file(unflushedApps))
			a.says("written", "status", "saver")
			cutAfter("status")
			a.says("it had lost power", "why", "saver/0")
			a.says("1 of 1 copy is ready", "why", "saver")

			cutAfter("stop", "saver")
			whole("saver/0/state/saved")

			a.must("sh", "-c", "seq 100000 >"+dataDir+"/apps/saver/0/state/restored")
			cutAfter("start", "saver")
			whole("saver/0/state/restored")

			cutAfter("apply", a.file(unflushedJob))
			whole("job/0/state/x*")
		})
	}
}

// CutPower copies a busy device again. The writes that made it busy can include the canary of the earlier attempt.
func TestSimulatedPowerCutWorksAfterAnEarlierAttemptToCopyTheDisk(t *testing.T) {
	t.Parallel()
	h := Boot(t, Options{Debian: Debian13, Disk: "/var/lib", FileSystem: "ext4"})
	waittest.For(t, "copy the disk", h.copyDevice)
	if err := command("sync", "--file-system", h.mountPoint()); err != nil {
		t.Fatal(err)
	}

	CutPower(t, h) // it fails the test if the disk has kept its canary
}
