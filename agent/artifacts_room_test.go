package agent

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestEarlierPackagesAreEvictedForSpace releases versions of 2 MiB on a disk that holds five of them, packed
// or unpacked.
func TestEarlierPackagesAreEvictedForSpace(t *testing.T) {
	t.Parallel()
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	h := startHost(t, "h1", func(c *Config) {
		slicePorts(0)(c)
		dir := filepath.Join(c.DataDir, dirArtifacts)
		if err := os.MkdirAll(dir, 0o711); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=75m"); err != nil { // 64 MiB are left for others
			t.Skipf("no tmpfs here: %v", err)
		}
		t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	})
	h.init(t)
	program := func(size int) []byte {
		b := make([]byte, size)
		rand.Read(b)
		copy(b, "#!/bin/sh\nexec sleep 1000\n")
		return b
	}
	var digests, versions []string
	proved := func(version string) {
		t.Helper()
		waittest.Until(t, "version "+version+" is proved", func() bool {
			m := memberOf(h.agent)
			app, _ := m.raft.Node().State().App("web")
			return app.Stable == version && app.Rollout.Outcome != ""
		})
		memberOf(h.agent).packages.updateWantedPackages()
	}
	release := func() {
		t.Helper()
		app := packaged("web", 1, h.store(t, program(2<<20)))
		app.Update.HealthyFor = intent.Duration(time.Millisecond)
		digests, versions = append(digests, app.Run.Artifact), append(versions, h.apply(t, app).Versions["web"])
		proved(versions[len(versions)-1])
	}
	// expect takes a letter for each version: u for packed and unpacked, p for packed, - for gone.
	expect := func(want string) {
		t.Helper()
		var list []api.LocalArtifact
		if err := h.Get(t.Context(), "/v1/local/artifacts", nil, &list); err != nil {
			t.Fatal(err)
		}
		got := bytes.Repeat([]byte("-"), len(digests))
		for _, l := range list {
			got[slices.Index(digests, l.Digest)] = "pu"[min(l.Unpacked, 1)]
		}
		if string(got) != want {
			t.Fatalf("the host has %s; want %s", got, want)
		}
	}
	rollback := func(to string) error {
		return h.Post(t.Context(), "/v1/apps/web/rollback", nil, api.RollbackRequest{To: to}, nil)
	}
	noted := func(want bool) {
		t.Helper()
		waittest.For(t, "the note of the host", func() error {
			var hosts []api.Host
			if err := h.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil || strings.Contains(hosts[0].Note, "no space for a package") == want {
				return err
			}
			return fmt.Errorf("it is %q", hosts[0].Note)
		})
	}
	prune := func(all bool, least int64) {
		t.Helper()
		var out []api.ArtifactPruned
		if err := h.Post(t.Context(), "/v1/artifacts/prune", nil, api.ArtifactPrune{All: all}, &out); err != nil ||
			len(out) != 1 || out[0].Freed < least || out[0].Error != "" {
			t.Fatalf("%+v, %v", out, err)
		}
	}

	for _, want := range []string{"u", "uu", "puu", "-puu"} {
		release()
		expect(want)
	}
	failsWith(t, rollback(versions[0]), api.CodeRejected, "apply the files of that version again")
	if err := rollback(versions[1]); err != nil {
		t.Fatal(err)
	}
	proved(versions[1])
	expect("-upu")

	large := program(8 << 20) // does not fit beside the version that runs
	err := h.PutArtifact(t.Context(), fmt.Sprintf("sha256:%x", sha256.Sum256(large)), "", bytes.NewReader(large), int64(len(large)))
	failsWith(t, err, api.CodeRejected, "no space")
	expect("-upp")
	noted(true)

	prune(false, 2<<20)
	expect("-u-p")
	if err := unix.Mount("", filepath.Join(h.cfg.DataDir, dirArtifacts), "", unix.MS_REMOUNT, "size=80m"); err != nil {
		t.Fatal(err)
	}
	prune(true, 2<<20)
	expect("-u--")
	noted(false)
}
