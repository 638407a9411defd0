package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// Apps share a volume and mount paths of the host. Their checks and commands see the same files,
// also under the next agent, and none sees the agent's own.
func TestCopiesChecksAndCommandsSeeTheSameSharedVolumesAndMounts(t *testing.T) {
	w := newWitness(t)
	music := filepath.Join(w.dir, "TV Shows")
	if err := errors.Join(os.Mkdir(music, 0o755), os.WriteFile(music+"/pilot", []byte("pilot\n"), 0o644)); err != nil {
		t.Fatal(err)
	}
	r := rig.New(t, 1)
	h := r.Hosts[0]
	r.Start("--host-paths", h.Dir+"/..:ro")
	file := h.File("apps.hcl", strings.NewReplacer("@", w.dir, "AGENT", filepath.Dir(h.Dir)).Replace(`
app "web" {
  count = 2
  run {
    command = ["/bin/sh", "-c", "echo $GANGLION_COPY >@/up/copy$GANGLION_COPY; exec sleep 100000"]
    user    = "nobody"
  }
  volume "up" {
    path   = "@/up"
    shared = true
  }
}
app "worker" {
  run {
    command = ["sleep", "100000"]
    user    = "nobody"
  }
  volume "up" {
    path      = "@/all"
    from      = "web"
    read_only = true
  }
  volume "thumbs" {
    path   = "@/thumbs"
    from   = "web:up"
    subdir = "thumbs"
  }
  mount "@/tv" {
    host      = "@/TV Shows"
    read_only = true
  }
  check "exec" {
    command = ["cat", "@/tv/pilot", "@/all/copy0", "@/all/copy1"]
    every   = "1s"
    timeout = "30s"
    live    = false
  }
}
app "exporter" {
  run {
    command = ["sleep", "100000"]
    user    = "root"
  }
  mount "@/host" {
    host      = "AGENT"
    read_only = true
  }
}
`))
	line := fmt.Sprintf("host_paths = [%q, %q]", h.Dir+"/..:ro", music+":ro")
	rig.Await(t, func() error { // until the leader knows the level and the paths of its host
		if _, stderr, code := h.CLI("plan", file); code == 0 || !strings.Contains(stderr, line) {
			return fmt.Errorf("plan: %d, %s; want %s", code, stderr, line)
		}
		return nil
	})
	flags := []string{"--host-paths", h.Dir + "/..:ro," + music + ":ro"}
	h.StopAgent()
	h.StartAgent(flags...)
	h.Must("apply", "--detach", file)
	awaitReady(t, h, "worker", 1)
	awaitReady(t, h, "exporter", 1)
	h.Must("cp", h.File("cat.png", "cat\n"), "worker:thumbs/")
	if _, stderr, code := h.CLI("cp", file, "worker:up/"); code == 0 || !strings.Contains(stderr, "web/0:up") {
		t.Errorf("cp into a read-only volume: %d, %s", code, stderr)
	}

	h.StopAgent()
	h.StartAgent(flags...)
	awaitReady(t, h, "worker", 1)
	for app, c := range map[string]struct{ script, want string }{
		"worker":   {"cd @; echo dog >thumbs/dog; cat all/thumbs/* tv/pilot; touch all/new tv/new 2>/dev/null || echo read-only", "cat\ndog\npilot\nread-only"},
		"web/1":    {"cat @/up/copy0 @/up/thumbs/cat.png", "0\ncat"},
		"exporter": {"ls -A @/host/" + filepath.Base(h.Dir) + " && echo empty", "empty"},
	} {
		if got := h.Must("exec", app, "--", "/bin/sh", "-c", strings.ReplaceAll(c.script, "@", w.dir)); strings.TrimSpace(got) != c.want {
			t.Errorf("%s says %q, want %q", app, got, c.want)
		}
	}
}
