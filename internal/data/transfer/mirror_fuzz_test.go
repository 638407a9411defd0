//go:build linux

package transfer

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

// Whatever a stream or a journal holds, nothing outside of the tree is written. The checksum comes last,
// so a first round applies the ops before it.
func FuzzJournal(f *testing.F) {
	file := func(name string) []op {
		return []op{
			{Kind: opFile, Path: []byte(name), N: 9, Fresh: true}, {Kind: opData, N: 4, data: []byte("data")},
			{Kind: opHole, Off: 4, N: 5}, {Kind: opClose, Attr: attr{Mode: 0o600}},
		}
	}
	out := op{Kind: opSymlink, Path: []byte("out"), Target: []byte("../..")}
	f.Add(stream(f, append(file("d/f"), op{Kind: opLink, Path: []byte("l"), Target: []byte("d/f")},
		op{Kind: opDirMeta, Path: []byte("d")}, op{Kind: opRemove, Path: []byte("d")})...))
	f.Add(stream(f, append([]op{out}, file("out/secret")...)...))
	f.Add(stream(f, out, op{Kind: opLink, Path: []byte("l"), Target: []byte("out/secret")}, op{Kind: opDirMeta, Path: []byte("out")}))
	f.Add(stream(f, file("../../secret")...))
	f.Add(stream(f, op{Kind: opData, N: 1, data: []byte("x")}))
	f.Add(stream(f, op{Kind: opFile, Path: []byte("f"), N: 1}, op{Kind: opHole, Off: 1 << 62, N: 1 << 62}))
	f.Fuzz(func(t *testing.T, journal []byte) {
		top := memoryDir(t)
		dir, secret := filepath.Join(top, "mirror"), filepath.Join(top, "secret")
		must(t, os.WriteFile(secret, []byte("kept"), 0o644), os.MkdirAll(filepath.Join(dir, Data), 0o700))
		defer Remove(dir)
		a, err := newApplier(filepath.Join(dir, Data), Owner{})
		must(t, err)
		defer a.close()
		_ = readOps(bytes.NewReader(journal), a.applyContentOp)
		_ = readOps(bytes.NewReader(journal), a.applyLinkOrDirMeta)
		list, _ := os.ReadDir(top)
		beside, _ := os.ReadDir(dir)
		info, err := os.Stat(secret)
		if b, _ := os.ReadFile(secret); err != nil || len(list) != 2 || len(beside) != 1 || string(b) != "kept" || linkCount(info) != 1 {
			t.Errorf("%v and %v are beside the tree; the secret is %q", list, beside, b)
		}
	})
}

// sealed gives the valid ops at the start of b the right checksum, which a fuzzer cannot guess.
func sealed(t testing.TB, b []byte) []byte {
	var list []op
	_ = readOps(bytes.NewReader(b), func(o op) error {
		o.data = bytes.Clone(o.data)
		list = append(list, o)
		return nil
	})
	return stream(t, list...)
}

// Whatever a home answers, the holder either commits the round or keeps its tree.
func FuzzRound(f *testing.F) {
	result := op{Kind: opResult, Result: &roundResult{Token: []byte("t"), Serial: 2}}
	first := stream(f, op{Kind: opDir, Path: []byte("dir")},
		op{Kind: opFile, Path: []byte("dir/db"), N: 4, Fresh: true}, op{Kind: opData, N: 4, data: []byte("rows")},
		op{Kind: opClose, Attr: attr{Mode: 0o600}}, op{Kind: opResult, Result: &roundResult{Token: []byte("s"), Serial: 1}})
	f.Add(first, true)
	f.Add(stream(f, op{Kind: opProgress, Off: 1, N: 2}, op{Kind: opLink, Path: []byte("l"), Target: []byte("dir/db")}, result), true)
	f.Add(stream(f, op{Kind: opRemove, Path: []byte("dir")}, op{Kind: opFail, Fail: &wireError{Why: "no"}}), true)
	f.Add(stream(f, op{Kind: opFile, Path: []byte("missing")}, op{Kind: opClose}, result), true)
	f.Add(first[:len(first)/2], false)
	f.Fuzz(func(t *testing.T, answer []byte, seal bool) {
		if seal {
			answer = sealed(t, answer)
		}
		m, err := OpenMirror(MirrorConfig{Dir: memoryDir(t), Reserve: 1})
		must(t, err)
		defer m.Close()
		_, err = m.UpdateFromSource(t.Context(), answering(http.StatusOK, first))
		must(t, err)
		state, old := m.state.Load(), describe(t, m.treeDir())
		if _, err := m.UpdateFromSource(t.Context(), answering(http.StatusOK, answer)); m.state.Load() == state {
			if equal(t, old, describe(t, m.treeDir())); err == nil {
				t.Error("a round without an error has left the old state")
			}
		}
	})
}

// Whatever a holder asks, the home answers with a valid stream or a refusal, and reads nothing outside of its tree.
func FuzzMirrorRequest(f *testing.F) {
	dir := f.TempDir()
	must(f, os.MkdirAll(filepath.Join(dir, "tree/dir"), 0o755), os.WriteFile(filepath.Join(dir, "tree/dir/file"), []byte("data"), 0o644),
		os.WriteFile(filepath.Join(dir, "secret"), []byte("outside of the tree"), 0o644), os.Symlink("..", filepath.Join(dir, "tree/out")))
	ask := op{Kind: opHello, Hello: &helloMessage{Token: []byte("t"), Key: make([]byte, keySize), Volumes: [][]byte{[]byte("dir"), []byte("out")}}}
	listed := func(name string, k entryKind) op {
		return op{Kind: opListed, Path: []byte(name), Attr: attr{Kind: k, Ino: 7}}
	}
	f.Add(stream(f, ask, listed("dir", kindDir), listed("dir/file", kindFile), op{Kind: opSums, Off: maxSize / chunkSize, Sums: noise(sumSize, 1)}), true)
	f.Add(stream(f, ask, listed("out", kindDir), listed("out/secret", kindFile)), true)
	f.Add(stream(f, op{Kind: opHello, Hello: &helloMessage{Token: []byte("t")}}), true)
	f.Add(stream(f, ask, ask), false)
	f.Fuzz(func(t *testing.T, body []byte, seal bool) {
		if seal {
			body = sealed(t, body)
		}
		s, err := OpenSender(SenderConfig{Dir: filepath.Join(dir, "tree"), Work: memoryDir(t)})
		must(t, err)
		w := httptest.NewRecorder()
		s.Serve(w, httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(body)), SnapshotOptions{})
		if w.Code != http.StatusOK {
			return
		}
		must(t, readOps(w.Body, func(o op) error {
			if string(o.data) == "outside of the tree" {
				t.Error("a file outside of the tree was read")
			}
			return nil
		}))
	})
}
