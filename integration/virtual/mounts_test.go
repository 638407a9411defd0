package virtual

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// awaitReason waits until the reason of an app or of its first copy contains text.
func awaitReason(m *Mesh, app, text string) {
	m.Await(2*time.Minute, "the status of "+app+" says "+text, func(ctx context.Context) error {
		st, err := m.Status(ctx, app)
		if err == nil && (len(st.Copies) == 0 || !strings.Contains(st.Why+st.Copies[0].Why, text)) {
			return fmt.Errorf("%+v", st)
		}
		return err
	})
}

// A copy with a mount runs only on a host that allows and has the path.
func TestMountNeedsAHostThatAllowsAndHasIt(t *testing.T) {
	top, _ := filepath.EvalSymlinks(t.TempDir())
	Run(t, Config{Hosts: 3, Seed: 1, HostPaths: map[string][]string{"h2": {top + "/srv:ro"}}}, func(t *testing.T, m *Mesh) {
		m.Form()
		player := App("player", 1)
		mount := func(m intent.Mount) { player.Mounts = map[string]intent.Mount{"/music": m} }

		mount(intent.Mount{Host: top + "/srv/music"})
		err := m.TryApply(t.Context(), []intent.App{player})
		for _, want := range []string{"no host allows", `apply host "h1" { host_paths = ["@/srv/music"]`, `host_paths = ["@/srv:ro", "@/srv/music"]`} {
			if want = strings.ReplaceAll(want, "@", top); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("apply: %v, want %q", err, want)
			}
		}

		viewer := App("viewer", 1)
		viewer.Mounts = map[string]intent.Mount{"/music": {Host: top + "/photos"}}
		err = m.TryApply(t.Context(), []intent.App{player, viewer})
		for _, want := range []string{"apps player, viewer: ", `host_paths = ["@/srv/music", "@/photos"]`, "create the paths that are missing"} {
			if want = strings.ReplaceAll(want, "@", top); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("apply two apps: %v, want %q", err, want)
			}
		}

		mount(intent.Mount{Host: top + "/srv/music", ReadOnly: true})
		var plan topology.Preview
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err = m.Hosts[0].Post(ctx, "/v1/plan", nil, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{player}}}, &plan)
		if err != nil || len(plan.Unplaced) != 1 || !strings.Contains(plan.Unplaced[0].Reason, "does not exist on h2") {
			t.Errorf("plan: %+v, %v", plan.Unplaced, err)
		}
		m.Apply(player)
		awaitReason(m, "player", "does not exist on h2")
		if err := os.MkdirAll(top+"/srv/music", 0o755); err != nil {
			t.Fatal(err)
		}
		m.AwaitReady(time.Minute, "player", 1)
		run := m.Host("h2").Kernel().Running()
		if len(run) != 1 || len(run[0].Spec.Binds) != 1 || run[0].Spec.Binds[0].HostPath() != top+"/srv/music" || !run[0].Spec.Binds[0].ReadOnly {
			t.Fatalf("h2 runs %+v", run)
		}

		// The host checks again at a restart.
		if err := os.Remove(top + "/srv/music"); err != nil || os.Symlink(top, top+"/srv/music") != nil {
			t.Fatal("replace the directory by a link", err)
		}
		m.Host("h2").Kernel().Exit(run[0].Spec.ID, 1)
		awaitReason(m, "player", "which leads to "+top)
		if run := m.History().Running("player"); len(run) > 0 {
			t.Errorf("it runs over a link: %v", run)
		}
	})
}

// A borrower runs on the files of a lender that has no copy, and not on missing ones.
func TestAppMountsTheVolumeOfAStoppedAppUnlessItsFilesAreMissing(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		h := m.Hosts[0]
		web, worker := App("web", 0), App("worker", 1)
		web.Run.User, worker.Run.User = "www", "www"
		web.Volumes = map[string]intent.Volume{"up": {Path: "/up", Shared: true}}
		worker.Volumes = map[string]intent.Volume{"thumbs": {Path: "/thumbs", From: "web:up", Subdir: "img/small"}}
		m.Apply(web, worker)
		m.AwaitReady(time.Minute, "worker", 1)
		volume, spec := h.CopyDir("web/0")+"/volumes/up", h.Kernel().Running()[0].Spec
		if len(spec.Volumes) != 0 || len(spec.Binds) != 1 || spec.Binds[0].HostPath() != volume+"/img/small" {
			t.Fatalf("the borrower has %+v and %+v", spec.Volumes, spec.Binds)
		}
		if err := os.WriteFile(volume+"/img/small/cat", []byte("cat"), 0o644); err != nil {
			t.Fatal(err)
		}
		m.Await(2*time.Minute, "the lender's data counts the write", func(ctx context.Context) error {
			st, err := m.Status(ctx, "web")
			if err == nil && (len(st.Data) != 1 || st.Data[0].Bytes != 3) {
				return fmt.Errorf("%+v", st.Data)
			}
			return err
		})

		restart := func() { post(m, "/v1/apps/worker/restart", url.Values{"copy": {"0"}}, nil) }
		rename := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		rename(volume, volume+".aside")
		restart()
		awaitReason(m, "worker", "data of web/0: its data is missing")
		rename(volume+".aside", volume)
		rename(volume+"/img", volume+"/old")
		if err := os.Symlink("..", volume+"/img"); err != nil {
			t.Fatal(err)
		}
		restart()
		awaitReason(m, "worker", "img is a symbolic link")
		if starts := h.Kernel().Starts(); len(starts) != 1 {
			t.Errorf("%d starts, want 1", len(starts))
		}
		if err := os.Remove(volume + "/img"); err != nil {
			t.Fatal(err)
		}
		m.AwaitReady(3*time.Minute, "worker", 1)
	})
}
