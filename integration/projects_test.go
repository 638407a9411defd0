package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// projectOf writes a Compose project with the service db, and returns its directory.
func projectOf(t *testing.T, h *rig.Host, name, source, port string) string {
	t.Helper()
	dir := filepath.Join(h.Dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	const text = "services:\n  db: {image: site, restart: always, environment: {WHO: %s}, volumes: [%q], ports: [%q]}\nvolumes: {data: {}}\n"
	h.File(name+"/compose.yaml", fmt.Sprintf(text, name, source+":/data", port+":9090"))
	return dir
}

// pushSite gives the mesh the image site.
func pushSite(t *testing.T, h *rig.Host) {
	t.Helper()
	if out, err := commandOn(t.Context(), h, "sh", "-ec", `"$0" image push site <"$1"`, h.Binary, images.Archive(t, "static")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// askProject returns the count of answers that the db of a project keeps in its volume.
func askProject(t *testing.T, h *rig.Host, name string, port int) (hits int) {
	t.Helper()
	rig.Await(t, func() error {
		conn, err := h.Dial(t.Context(), "tcp", h.Addr+":"+strconv.Itoa(port))
		if err != nil {
			return err
		}
		got, err := images.Ask("static", conn)
		if hits = got.Hits; err == nil && got.Facts["env.WHO"] != name {
			t.Fatalf("port %d is that of %s, want %s", port, got.Facts["env.WHO"], name)
		}
		return err
	})
	return hits
}

// The data directory of Docker arrives with its owners and modes, before the first start.
func TestImagesStartWithDataImportedFromDockerWithItsOwnersAndModes(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	h := r.Hosts[0]
	r.Start()
	pushSite(t, h)
	dir := projectOf(t, h, "shop", "./data", "8081")
	data, other := filepath.Join(dir, "data"), filepath.Join(dir, "data/other")
	err := errors.Join(os.MkdirAll(other, 0o700), os.WriteFile(filepath.Join(data, "hits"), make([]byte, 41), 0o600),
		os.Chown(data, 65534, 65534), os.Chown(filepath.Join(data, "hits"), 65534, 65534), os.Chown(other, 999, 998), os.Chmod(other, 0o750|os.ModeSetgid))
	if err != nil {
		t.Fatal(err)
	}
	h.Must("apply", "--copy-data", dir)
	if got := askProject(t, h, "shop", 8081); got < 42 {
		t.Errorf("%d hits, want those of the directory and one more", got)
	}
	for name, want := range map[string]string{".": "65534:65534 700", "other": "999:998 2750"} {
		var st syscall.Stat_t
		err := syscall.Stat(filepath.Join(h.DataDir(), "apps/shop-db/0/volumes/data", name), &st)
		if got := fmt.Sprintf("%d:%d %o", st.Uid, st.Gid, st.Mode&0o7777); err != nil || got != want {
			t.Errorf("%s is %s, want %s: %v", name, got, want, err)
		}
	}
}
