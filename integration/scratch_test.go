package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// A copy of the last release runs on over the upgrade. Its scratch files then last until an update, which reports their loss.
func TestScratchFilesOfTheLastReleaseLastUntilAnUpdate(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	p := mountsProject{t, r.Hosts[0]}
	present := p.Binary
	p.Binary = rig.Released(t, rig.LastRelease)
	r.Start()
	apply := func(release int) {
		p.File("shop/compose.yaml", fmt.Sprintf(`{x-ganglion: {update: {healthy_for: 100ms}}, services: {web: {%s,
  environment: {RELEASE: "%d"}, volumes: ["data:/data", ./app.conf:/etc/app.conf]}}, volumes: {data: }}`, dropsRoot, release))
		p.sh("ganglion apply compose.yaml")
	}
	p.sh(`ganglion image push site <"$1"; echo declared >app.conf; chown 1000 app.conf`)
	apply(1)
	p.says("shop-web", "echo mine | tee /tmp/notes /etc/app.conf", "mine")
	before, _ := awaitReady(t, p.Host, "shop-web", 1)

	p.StopAgent()
	p.Binary = present
	p.StartAgent()
	if now, _ := awaitReady(t, p.Host, "shop-web", 1); now.Copies[0].Pid != before.Copies[0].Pid {
		t.Fatal("the upgrade has restarted the copy")
	}
	p.Must("restart", "shop")
	p.says("shop-web", "cat /tmp/notes /etc/app.conf", "mine mine")

	p.Must("stop", "shop")
	p.StopAgent()
	p.StartAgent()
	rig.Await(t, func() error { return statusWorks(p.Host) })
	p.Must("start", "shop")
	p.says("shop-web", "cat /tmp/notes", "mine")

	// The second update drops only mount points and a new owner of a file of the image.
	apply(2)
	p.says("shop-web", "test -e /tmp/notes || cat /etc/app.conf", "mine")
	p.Must("exec", "shop-web", "--", "chown", "1000", "/etc/passwd")
	apply(3)
	out := p.Must("events", "-o", "json", "--since", "1h", "app.*.*.scratch_dropped")
	if strings.Count(out, "\n") != 1 || !strings.Contains(out, `{"cause":"update","bytes":5,"dir":"/tmp"}`) {
		t.Errorf("want one event for the notes:\n%s", out)
	}
}

// statusWorks returns an error until the host's agent reaches a leader.
func statusWorks(h *rig.Host) error {
	if _, errs, code := h.CLI("status", "shop-web"); code != 0 {
		return fmt.Errorf("exit %d: %s", code, errs)
	}
	return nil
}
