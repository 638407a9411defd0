package virtual

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The app's home was lost before the upgrade, so no round of this release has replaced the mirror.
// ../testdata/releases/make.sh has made the data directories of the holder.
func TestCopyStartsFromTheMirrorOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"0715f4f", "27c567b", "d2ffad4"} {
		t.Run(commit, func(t *testing.T) {
			Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
				startFromStoredMirror(t, m, filepath.Join("..", "testdata", "releases", commit, "holder.tar.gz"))
			})
		})
	}
}

func startFromStoredMirror(t *testing.T, m *Mesh, archive string) {
	h := m.Hosts[0]
	h.called, m.cfg.Program = "h1", anyProgram
	Sleep(time.Until(unpackData(t, archive, h.dir).Add(time.Hour)))
	bindMirrorToTree(t, h)
	m.ledger.want("mirrored", 1)

	h.Start()
	m.Await(5*time.Minute, "the leader knows the mirror, and that its home is lost", func(ctx context.Context) error {
		st, err := m.Status(ctx, "mirrored")
		if err == nil && (len(st.Data) != 1 || st.Data[0].Mirror.Taken.IsZero() || st.Copies[0].State != topology.CopyLost) {
			err = fmt.Errorf("it is %+v", st)
		}
		return err
	})
	m.Post("/v1/apps/mirrored/recover", api.RecoverRequest{Host: "h1"}, nil)
	awaitStart(h, "mirrored")
	if rows, err := os.ReadFile(filepath.Join(h.CopyDir("mirrored/0"), "state/rows")); string(rows) != "first\nsecond\n" {
		t.Errorf("the copy has the rows %q, %v", rows, err)
	}
	m.Await(time.Minute, "the data has a lineage", func(ctx context.Context) error {
		st, err := m.Status(ctx, "mirrored")
		if err == nil && (len(st.Data) != 1 || st.Data[0].Lineage == "") {
			err = fmt.Errorf("it is %+v", st.Data)
		}
		return err
	})
}

// bindMirrorToTree writes the identity of the unpacked tree into the mirror's state file, and keeps all other fields. A
// holder drops a mirror whose tree has another inode or birth time than that file says.
func bindMirrorToTree(t *testing.T, h *Host) {
	t.Helper()
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	dirs, _ := filepath.Glob(filepath.Join(h.dataDir(), "apps/.data/*/mirrors/*"))
	if len(dirs) != 1 {
		t.Fatalf("the holder has the mirrors %q", dirs)
	}
	var tree unix.Statx_t
	must(unix.Statx(unix.AT_FDCWD, filepath.Join(dirs[0], "data"), 0, unix.STATX_INO|unix.STATX_BTIME, &tree))
	identity := map[int]any{1: tree.Ino}
	if tree.Mask&unix.STATX_BTIME != 0 {
		identity[2] = tree.Btime.Sec*1e9 + int64(tree.Btime.Nsec)
	}

	path, fields := filepath.Join(dirs[0], "state"), map[int]cbor.RawMessage{}
	stored, err := os.ReadFile(path)
	must(err)
	must(cbor.Unmarshal(stored, &fields))
	fields[1], err = cbor.Marshal(identity)
	must(err)
	stored, err = cbor.Marshal(fields)
	must(err)
	must(os.WriteFile(path, stored, 0o600))
}
