package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// withMounts returns a command line that starts an agent after a script, which has mounts of its own.
func withMounts(script string) []string {
	return []string{"unshare", "--mount", "sh", "-ec", script + `; exec "$@"`, "sh"}
}

// projectOn writes a Compose file, pushes the image site, and returns the file.
func projectOn(t *testing.T, h *rig.Host, text string) string {
	t.Helper()
	if out, err := commandOn(t.Context(), h, "sh", "-ec", `"$0" image push site <"$1"`, h.Binary, images.Archive(t, "static")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return h.File("compose.yaml", "x-quick: &quick {image: site, deploy: {update_config: {monitor: 100ms}}}\n"+text)
}

// Only the second host has the files of one project and the device of another. By load alone, each
// would begin on the first.
func TestProjectIsPlacedOnTheHostWithItsFilesAndDevices(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	h1, h2 := r.Hosts[0], r.Hosts[1]
	photos := filepath.Join(filepath.Dir(h1.Dir), "photos")
	if err := os.Mkdir(photos, 0o755); err != nil {
		t.Fatal(err)
	}
	h2.Under = withMounts(fmt.Sprintf("mount -t tmpfs none %s; touch %[1]s/1.jpg; mount -t tmpfs none /dev/shm; mknod /dev/shm/radio c 1 3", photos))
	r.Start("--host-paths", photos)
	file := projectOn(t, h1, fmt.Sprintf(`name: album
services:
  db: {<<: *quick, volumes: ["db:/data"], ports: [{target: 9090, published: 2525, mode: host}, "2526:9090"]}
  web: {<<: *quick, volumes: ["web:/data", "%s:/photos:ro"]}
volumes: {db: {}, web: {}}
`, photos))
	if _, notes, code := h1.CLI("apply", file); code != 0 || !strings.Contains(notes, "port 2525 of each host that runs it") {
		t.Fatalf("apply: exit %d:\n%s", code, notes)
	}
	h1.Must("apply", h1.File("compose.yaml",
		"name: home\nservices: {radio: {image: site, devices: ['/dev/shm/radio:/dev/radio'], deploy: {update_config: {monitor: 100ms}}}}\n"))
	for _, app := range []string{"album-db", "album-web", "home-radio"} {
		awaitReady(t, h1, app, 1, h1.Name)
	}

	awaitHits(t, h1, "static", h2.Addr+":2525", 0)
	awaitHits(t, h2, "static", h1.Addr+":2526", 0) // so h1 has the app's rules
	if conn, err := h2.Dial(t.Context(), "tcp", h1.Addr+":2525"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("the host without a copy answers at the port with mode: host: %v, %v", conn, err)
	}
}

func TestUnpublishedPortsNeedConfirmation(t *testing.T) {
	t.Parallel()
	loopback := []string{"--bind", "127.0.0.1", "--advertise", "127.0.0.1"}
	for name, c := range map[string]struct {
		under, flags []string
		mesh         string
		refused      bool
	}{
		"read-only sysctls": {withMounts("mount --bind -o ro /proc/sys /proc/sys; mount -t tmpfs none /proc/1"), nil, "dev", true},
		"loopback":          {nil, loopback, "main", true},
		"ganglion dev":      {nil, loopback, "dev", false},
	} {
		t.Run(name, func(t *testing.T) {
			h := rig.New(t, 1).Hosts[0]
			h.Under = c.under
			h.StartAgent(c.flags...)
			h.Must("init", "--name", c.mesh)
			file := projectOn(t, h, "name: shop\nservices: {db: *quick}\n")
			rig.Await(t, func() error { // until the host has reported
				out, why, _ := h.CLI("plan", file)
				if !strings.Contains(why, "are open there too") || strings.Contains(why, "add --accept host-network") != c.refused {
					return errors.New(out + why)
				}
				return nil
			})
			if c.under != nil {
				h.Must("apply", "--accept", "host-network", file)
				if out := h.Must("apply", file); !strings.Contains(out, "nothing to change") {
					t.Errorf("the second apply:\n%s", out)
				}
			}
		})
	}
}
