package dashboard

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestDashboardSaysWhatTheMeshDoes compares the page's promises with what follows, on one mesh.
func TestDashboardSaysWhatTheMeshDoes(t *testing.T) {
	t.Parallel()
	r := newMesh(t, 3)
	h1, b := r.Hosts[0], newBrowser(t)
	b.mayElect = true
	b.open(startUI(t, at(h1.Socket()), "--write").url)
	apply(h1, app("db", 1, goodScript, `port "pg" {}`)+app("web", 1, goodScript, `after = ["db"]`))
	b.await("#troubles", "Both apps are well.")

	rollBackAndDismiss(t, b, h1)
	restartAndStartStoppedApp(b, h1)
	loseHostOfFrozenMesh(t, b, r)
}

// rollBackAndDismiss ends a failed version by the user's rollback, and the notice of an automatic one by its button.
func rollBackAndDismiss(t *testing.T, b *browser, h *rig.Host) {
	good, held := status(t, h, "web").Version, app("web", 1, badScript, `after = ["db"]`)
	apply(h, held, "--detach")
	b.await("#troubles", "failed and is held")
	b.act("#troubles", "Roll back", []string{"Roll web back to version " + good + "?"})
	b.await("#troubles", "Both apps are well.", "!failed", "!asked for it")

	apply(h, strings.Replace(held, `"hold"`, `"rollback"`, 1), "--detach")
	b.await("#troubles", "failed and was rolled back to "+good, "!Open web/")
	b.act("#troubles", "Dismiss", []string{"Dismiss all notices about past events of web?"})
	b.await("#troubles", "Both apps are well.", "!failed")
}

// restartAndStartStoppedApp confirms a restart after another user has stopped the app, and then starts it from a trouble.
func restartAndStartStoppedApp(b *browser, h *rig.Host) {
	b.click("#apps", "db/0")
	b.click("dialog", "Restart")
	b.await("dialog", "Restart db/0?")
	h.Must("stop", "db")
	b.click("dialog", "Yes")
	b.awaitRefusal("409")
	b.await("dialog", "restart db/0: ", "stopped; start it with: ganglion start db", "!Restart db/0?", "!accepted")
	b.click("dialog", "Close")

	b.await("#troubles", "It needs db, which is stopped.")
	b.act("#troubles", "Start", []string{"Start all stopped copies of db?"})
	b.await("#troubles", "Both apps are well.", "!stopped")
}

// loseHostOfFrozenMesh previews the loss of a host during a freeze, and then switches the host off.
func loseHostOfFrozenMesh(t *testing.T, b *browser, r *rig.Rig) {
	h1, h3 := r.Hosts[0], r.Hosts[2]
	if status(t, h1, "web").Copies[0].Host != h3.Name {
		h1.Must("move", status(t, h1, "web").Copies[0].ID, h3.Name)
	}
	if db := status(t, h1, "db").Copies[0]; db.Host == h3.Name {
		h1.Must("move", db.ID, h1.Name)
	}
	b.click("#hosts", "h3: What if")
	b.await(".whatif", "1 copy would move. No app would stop.")
	b.click(".whatif", "Bring all back")

	h1.Must("freeze")
	b.await("#troubles", "The mesh is frozen.")
	b.click("#hosts", "h3: What if")
	b.await(".whatif", "0 copies would move and 1 would be down. App web would stop. The mesh is frozen")
	b.click(".whatif", "Bring all back")

	h3.Crash()
	b.await("#troubles", "Host h3 is lost.", "App web is down")
	rig.Await(t, func() error {
		var m api.Mesh
		if err := h1.Get("/v1/mesh", &m); err != nil || !strings.Contains(m.Held, "its copies stay: frozen") {
			return fmt.Errorf("the leader holds %q: %v", m.Held, err)
		}
		return nil
	})
	if c := status(t, h1, "web").Copies[0]; c.Host != h3.Name {
		t.Errorf("the copy has left its lost host: %+v", c)
	}
}
