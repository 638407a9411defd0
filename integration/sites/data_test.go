package sites

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// write adds a directory to the volume of db, with one large file and some small ones.
func (w *world) write(name string, small int) {
	h, dir := w.hosts[0], "written/"+name
	must(w.t, os.MkdirAll(filepath.Join(h.Dir, dir), 0o755))
	h.File(dir+"/large", string(noise(*kib<<12)))
	for i := range small {
		h.File(fmt.Sprint(dir, "/", i), string(noise(2000)))
	}
	h.Must("cp", filepath.Join(h.Dir, dir), "db:data/")
}

func (w *world) awaitApp(app string, ok func(topology.AppStatus) bool) {
	w.t.Helper()
	rig.Await(w.t, func() error {
		var st topology.AppStatus
		if err := w.hosts[0].Get("/v1/status?app="+app, &st); err != nil || ok(st) {
			return err
		}
		return fmt.Errorf("unexpected status: %+v", st)
	})
}

// awaitMirror waits until site b has all that was written so far.
func (w *world) awaitMirror() {
	w.t.Helper()
	now := time.Now()
	w.awaitApp("db", func(st topology.AppStatus) bool {
		if len(st.Data) != 1 {
			return false
		}
		m := st.Data[0].Mirror
		return m != nil && m.Taken.After(now) && (m.Host == "h4" || m.Host == "h5")
	})
}

// checkData expects db to answer, and to have all that was written.
func (w *world) checkData(h *rig.Host) {
	w.awaitPaths(w.service(h, "db"))
	read := w.t.TempDir()
	h.Must("cp", "db:data/.", read)
	w.sh(h, "diff -r %s/written %s", w.hosts[0].Dir, read)
}
