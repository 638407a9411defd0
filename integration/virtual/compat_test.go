package virtual

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// eachRelease runs test on the files of each release in testdata: the data directory of a stopped
// host, a snapshot of its mesh, and their expected content. d73614f is the oldest release whose
// files are supported. The later ones add a secret, a volume and an image.
func eachRelease(t *testing.T, test func(t *testing.T, released string)) {
	for _, commit := range []string{"d73614f", "eba3b67", "0715f4f", "27c567b", "d2ffad4", "d9653fc"} {
		t.Run(commit, func(t *testing.T) { test(t, filepath.Join("testdata", commit)) })
	}
}

// expectation is the expected content of a release's files.
type expectation struct {
	Events   []string            `json:"events"`   // ids of all but those of type mesh.changed
	History  map[string][]string `json:"history"`  // versions by app, the newest first
	Versions map[string]string   `json:"versions"` // the present one by app
	Settings map[string]any      `json:"settings"` // of GET /v1/mesh
	Exec     *struct {
		Args   []string `json:"args"`
		Prints string   `json:"prints"`
	} `json:"exec"` // a command that reads a volume and a secret
}

func readExpectation(t *testing.T, released string) (e expectation) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(released, "expect.json"))
	if err == nil {
		dec := json.NewDecoder(bytes.NewReader(b))
		dec.DisallowUnknownFields() // no expectation stays unchecked
		err = dec.Decode(&e)
	}
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// TestAgentStartsOnTheDataDirOfAnEarlierRelease starts an agent on the data directory of the release.
func TestAgentStartsOnTheDataDirOfAnEarlierRelease(t *testing.T) { eachRelease(t, openData) }

func openData(t *testing.T, released string) {
	want := readExpectation(t, released)
	Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		h := m.Hosts[0]
		h.called, m.cfg.Program = "solo", anyProgram

		newest := unpackData(t, filepath.Join(released, "data.tar.gz"), h.dir)
		Sleep(newest.Add(time.Hour).Sub(time.Now())) // advance the clock until the certificates are valid
		for app := range want.Versions {
			m.ledger.want(app, 1)
		}

		h.Start()
		var got map[string]any
		m.Await(time.Minute, "the mesh goes on", func(ctx context.Context) error { return h.Get(ctx, "/v1/mesh", nil, &got) })

		for name, setting := range want.Settings {
			if !reflect.DeepEqual(got[name], setting) {
				t.Errorf("%s is %v, want %v", name, got[name], setting)
			}
		}
		for app, versions := range want.History {
			var list []api.AppVersion
			if err := h.Get(t.Context(), "/v1/apps/"+app+"/history", nil, &list); err != nil {
				t.Fatal(err)
			}
			var had []string
			for _, v := range list {
				had = append(had, v.Version)
				if v.Current && v.Version != want.Versions[app] {
					t.Errorf("%s has version %s, want %s", app, v.Version, want.Versions[app])
				}
			}
			if !slices.Equal(had, versions) {
				t.Errorf("%s had versions %v, want %v", app, had, versions)
			}
		}

		had := eventIDs(t, h)
		missing := slices.DeleteFunc(want.Events, func(id string) bool { return slices.Contains(had, id) })
		if len(missing) > 0 {
			t.Errorf("%d events are not among the %d that are there: %v", len(missing), len(had), missing)
		}

		if _, err := os.Stat(filepath.Join(awaitStart(h, "packed").Package, "run.sh")); err != nil {
			t.Errorf("the program of the package: %v", err)
		}
		if level := meshLevel(m); level != state.MinLevel { // and no higher, so that the host can go back to the last release
			t.Errorf("the mesh has level %d", level)
		}

		if want.Exec != nil {
			checkCopies(t, h, want.Exec.Prints)
		}
	})
}

// awaitStart waits until a copy of an app runs on a host, and returns its spec.
func awaitStart(h *Host, app string) (spec workload.Spec) {
	h.mesh.t.Helper()
	h.mesh.Await(time.Minute, app+" starts", func(ctx context.Context) error {
		for _, inst := range h.Kernel().Running() {
			if inst.Spec.ID.App == app {
				spec = inst.Spec
				return nil
			}
		}
		st, err := h.mesh.Status(ctx, app)
		return errors.Join(err, fmt.Errorf("%+v", st))
	})
	return spec
}

// checkCopies checks that copies start with the stored image, volume and secret. A virtual host
// has no shell, so the test computes the output of "cat $STATE_DIR/id; echo $WORD | sha256sum".
func checkCopies(t *testing.T, h *Host, prints string) {
	t.Helper()
	kept, boxed := awaitStart(h, "kept"), awaitStart(h, "boxed")
	id, err := os.ReadFile(filepath.Join(h.dataDir(), "apps/kept/0/state/id"))
	word := h.Kernel().Secret(kept.ID, "word").Loaded
	if got := fmt.Sprintf("%s%x  -\n", id, sha256.Sum256([]byte(word+"\n"))); err != nil || got != prints {
		t.Errorf("kept/0 has %q, %v; want %q", got, err, prints)
	}
	if _, err := os.Stat(filepath.Join(boxed.Package, "root/wait")); err != nil {
		t.Errorf("the program of the image: %v", err)
	}
}

func eventIDs(t *testing.T, h *Host) (ids []string) {
	t.Helper()
	err := h.Stream(t.Context(), "/v1/local/events", url.Values{"from": {"1"}}, func(line []byte) bool {
		var e events.Event
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, e.ID)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return ids
}

// TestSnapshotOfAnEarlierReleaseIsReadable reads a snapshot that the release saved.
func TestSnapshotOfAnEarlierReleaseIsReadable(t *testing.T) { eachRelease(t, readSnapshot) }

func readSnapshot(t *testing.T, released string) {
	want := readExpectation(t, released)
	f, err := os.Open(filepath.Join(released, "mesh.snap"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	b, err := state.ReadBackup(f)
	if err != nil {
		t.Fatal(err)
	}

	if b.State.MeshID() != want.Settings["id"] || b.State.MeshName() != want.Settings["name"] {
		t.Errorf("mesh %s (%s)", b.State.MeshName(), b.State.MeshID())
	}

	if raised := b.State.RaisedToFloor(); raised.FeatureLevel() != state.MinLevel || len(raised.Apps()) != len(want.Versions) {
		t.Errorf("a plan against the snapshot sees level %d and %d apps", raised.FeatureLevel(), len(raised.Apps()))
	}

	apps := map[string]string{}
	for _, a := range b.State.Apps() {
		apps[a.Spec.Name] = a.Version
		var had []string
		for _, v := range slices.Backward(a.History) {
			had = append(had, v.Version)
		}
		if !slices.Equal(had, want.History[a.Spec.Name]) {
			t.Errorf("%s had versions %v, want %v", a.Spec.Name, had, want.History[a.Spec.Name])
		}
	}
	if !reflect.DeepEqual(apps, want.Versions) {
		t.Errorf("apps %v, want %v", apps, want.Versions)
	}
}

// unpackData unpacks the released data directory into dir and returns when its newest
// file was written.
func unpackData(t *testing.T, archive, dir string) (newest time.Time) {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}

	for files := tar.NewReader(z); ; {
		head, err := files.Next()
		if errors.Is(err, io.EOF) {
			return newest
		}
		if err == nil {
			err = unpackFile(dir, head, files)
		}
		if err != nil {
			t.Fatal(fmt.Errorf("unpack released data: %w", err))
		}
		if head.ModTime.After(newest) {
			newest = head.ModTime
		}
	}
}

func unpackFile(dir string, head *tar.Header, content io.Reader) error {
	path, mode := filepath.Join(dir, head.Name), head.FileInfo().Mode()
	switch head.Typeflag {
	case tar.TypeDir:
		return os.MkdirAll(path, mode.Perm()|0o700)
	case tar.TypeLink:
		return os.Link(filepath.Join(dir, head.Linkname), path)
	case tar.TypeSymlink:
		return os.Symlink(head.Linkname, path)
	}
	b, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	return os.WriteFile(path, b, mode.Perm())
}

// anyProgram stands in for the real programs of a released data directory.
func anyProgram([]string) []string { return App("any", 1).Run.Command }
