package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// scratchCopy is the only copy of an app that runs an image.
type scratchCopy struct {
	t   *testing.T
	m   *virtual.Mesh
	app string
}

// locate waits until the copy runs, and returns its host and its instance.
func (c scratchCopy) locate() (*virtual.Host, workload.Instance) {
	c.t.Helper()
	virtual.Sleep(30 * time.Second)
	for _, h := range c.m.Up() {
		for _, inst := range h.Kernel().Running() {
			if inst.Spec.ID.App == c.app {
				return h, inst
			}
		}
	}
	c.t.Fatalf("%s does not run", c.app)
	return nil, workload.Instance{}
}

func (c scratchCopy) notesPath() string {
	h, inst := c.locate()
	return filepath.Join(h.ScratchDir(inst.Spec.ID), "app", "notes")
}

func (c scratchCopy) write() {
	c.t.Helper()
	path := c.notesPath()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("notes"), 0o644)); err != nil {
		c.t.Fatal(err)
	}
}

// check checks whether the copy has its notes, and the causes of all drops so far.
func (c scratchCopy) check(after string, kept bool, causes ...string) {
	c.t.Helper()
	if _, err := os.Stat(c.notesPath()); (err == nil) != kept {
		c.t.Errorf("after %s: %v, want the notes kept: %v", after, err, kept)
	}
	got, _ := onMesh(c.t, c.m, "", "events", "-o", "json", "--since", "24h", "app.*.*.scratch_dropped")
	var seen []string
	for line := range strings.Lines(got.out) {
		_, rest, _ := strings.Cut(line, `{"cause":"`)
		cause, _, _ := strings.Cut(rest, `","bytes":5,"dir":"/app"}`)
		seen = append(seen, cause)
	}
	if !slices.Equal(seen, causes) {
		c.t.Errorf("after %s, want the events %q:\n%s%s", after, causes, got.out, got.errs)
	}
}

func otherHost(m *virtual.Mesh, h *virtual.Host) string {
	return m.Hosts[(slices.Index(m.Hosts, h)+1)%len(m.Hosts)].Name
}

func TestScratchFilesSurviveRestartsAndAreDroppedWithAnEvent(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 2, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		c := scratchCopy{t, m, "web"}
		apply := func(release, conf string) {
			expect(t, m, 0, "", fmt.Sprintf(`app "web" {
  run {
    image   = "site"
    command = ["sleep"]
    env     = { RELEASE = %q }
  }
  file "/conf" {
    content   = %q
    on_change = "none"
  }
}`, release, conf), "apply -")
		}
		apply("1", "a")
		apply("2", "a")
		c.check("an update of a copy that has written nothing", false)

		c.write()
		expect(t, m, 0, "", "", "restart web")
		c.check("restart", true)

		h, _ := c.locate()
		expect(t, m, 0, "", "", "stop web")
		h.Kill()
		h.Start()
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "", "", "start web")
		c.check("stop, a restart of the agent, and start", true)

		h.Crash()
		h.Start()
		c.check("a power cut", true)

		_, before := c.locate()
		apply("2", "b")
		if _, now := c.locate(); now.Pid != before.Pid {
			t.Fatal("a file with on_change: none has restarted the copy")
		}
		expect(t, m, 0, "", "", "restart web")
		c.check("a reload and restart", true)

		apply("3", "b")
		c.check("an update", false, "update")

		c.write()
		expect(t, m, 0, "", "", "drain --yes "+otherHost(m, h)) // or the mesh would move the failing copy
		for range 150 {
			h.Kernel().Exit(before.Spec.ID, 1)
			virtual.Sleep(time.Second)
		}
		virtual.Sleep(time.Minute)
		c.check("a crash loop", false, "update", "crash_loop")

		c.write()
		expect(t, m, 0, "", "", "undrain "+otherHost(m, h))
		expect(t, m, 0, "", "", "move --yes web "+otherHost(m, h))
		c.check("a move", false, "update", "crash_loop", "left")
		if left, _ := filepath.Glob(filepath.Join(h.Disk(), "data", "scratch", "*web*")); left != nil {
			t.Errorf("the old host has %v", left)
		}
	})
}

func TestScratchFilesOfACopyThatLeftItsHostWhileThatWasOffAreDroppedWithAnEvent(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		c := scratchCopy{t, m, "shop-web"}
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("web", "")))
		c.write()
		h, _ := c.locate()
		h.Crash()
		virtual.Sleep(2 * time.Minute)
		h.Start()
		c.check("the return of the host", false, "left")
	})
}

func TestServiceThatRunsOnceKeepsItsScratchFiles(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		c := scratchCopy{t, m, "shop-web"}
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", `  web: {image: site, entrypoint: [sleep], restart: "no"}`))
		c.write()
		h, inst := c.locate()
		h.Kernel().Exit(inst.Spec.ID, 0)
		virtual.Sleep(10 * time.Second)
		expect(t, m, 0, "", "", "restart shop --detach")
		c.check("its end and restart", true)
		if _, inst = c.locate(); inst.Spec.Container.Volatile {
			t.Error("the copy's fsync has no effect")
		}
	})
}

func TestJobLosesItsScratchFilesAfterARunWithoutAnEvent(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		c := scratchCopy{t, m, "report"}
		const job = "app \"report\" {\nonce = true\nrun {\nimage = \"site\"\ncommand = [\"sleep\"]\n}\n}"
		expect(t, m, 0, "", job, "apply - --detach")
		c.write()
		h, inst := c.locate()
		h.Kernel().Exit(inst.Spec.ID, 0)
		virtual.Sleep(10 * time.Second)
		expect(t, m, 0, "", "", "restart report --detach")
		c.check("the next run", false)
	})
}

func TestChangedWritableFileMovesWithItsCopy(t *testing.T) {
	for name, more := range map[string]string{"with a volume": ", data:/data", "without a volume": ""} {
		t.Run(name, func(t *testing.T) {
			projectMesh(t, virtual.Config{Hosts: 2, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
				c := scratchCopy{t, m, "shop-web"}
				conf := func() (*virtual.Host, string) {
					h, inst := c.locate()
					return h, inst.Spec.ToHostPath("/etc/app.conf")
				}
				expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("web", "volumes: [./app.conf:/etc/app.conf"+more+"]")+dataVolume, "app.conf", "declared"))
				h, path := conf()
				if err := os.WriteFile(path, []byte("mine"), 0o644); err != nil {
					t.Fatal(err)
				}
				for _, line := range []string{"move --yes shop-web " + otherHost(m, h), "restart shop", "move --yes shop-web " + h.Name} {
					virtual.Sleep(10 * time.Second)
					expect(t, m, 0, "", "", line)
					_, path := conf()
					text, _ := os.ReadFile(path)
					want(t, "the file after "+line, string(text), "mine")
				}
			})
		})
	}
}
