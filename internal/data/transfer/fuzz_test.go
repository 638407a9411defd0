//go:build linux

package transfer

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

// frames returns messages in their wire format.
func frames(t testing.TB, list ...any) []byte {
	t.Helper()
	var b bytes.Buffer
	w := newEncoder(&b)
	for _, v := range list {
		must(t, w.send(v))
	}
	must(t, w.w.Flush())
	return b.Bytes()
}

// Whatever another host asks, nothing outside of the tree is read, and the answer ends.
func FuzzRequest(f *testing.F) {
	f.Add("list", frames(f, []byte("."), []byte("dir")))
	f.Add("list", frames(f, []byte("../"), []byte("/etc"), []byte("out")))
	f.Add("read", frames(f, rangeRequest{Path: []byte("dir/file"), Rest: true}, rangeRequest{Path: []byte("out/secret"), Rest: true}))
	f.Add("read", frames(f, rangeRequest{Path: []byte("dir/file"), Off: 1 << 40, Zeros: blockSize, Sums: make([]byte, sumSize)}))
	dir := f.TempDir()
	must(f, os.MkdirAll(filepath.Join(dir, "tree/dir"), 0o755), os.WriteFile(filepath.Join(dir, "tree/dir/file"), []byte("data"), 0o644),
		os.WriteFile(filepath.Join(dir, "secret"), []byte("not for them"), 0o644), os.Symlink("..", filepath.Join(dir, "tree/out")))
	f.Fuzz(func(t *testing.T, what string, body []byte) {
		w := httptest.NewRecorder()
		defer func() {
			if v := recover(); v != nil && v != http.ErrAbortHandler { //nolint:errorlint // the value itself is thrown
				panic(v)
			}
			if bytes.Contains(w.Body.Bytes(), []byte("not for them")) {
				t.Error("a file outside of the tree was read")
			}
		}()
		if what != listEndpoint {
			what = readEndpoint
		}
		q := httptest.NewRequest(http.MethodPost, "/"+what, bytes.NewReader(body))
		Source{Dir: filepath.Join(dir, "tree")}.ServeHTTP(w, q)
	})
}

// Whatever another host answers, nothing outside of the tree is written, and the pass ends.
func FuzzAnswer(f *testing.F) {
	file := listedEntry{Name: []byte("f"), Attr: attr{Kind: kindFile, Size: 4, Ino: 7, Mode: 0o644}}
	f.Add(frames(f, file, listedEntry{}), frames(f, filePiece{Kind: pieceHead, Attr: &file.Attr},
		filePiece{Kind: pieceData, Data: []byte("data")}, filePiece{Kind: pieceTail}))
	f.Add(frames(f, listedEntry{Name: []byte("d"), Attr: attr{Kind: kindDir}},
		listedEntry{Name: []byte("l"), Attr: attr{Kind: kindLink}, Target: []byte("../..")}, listedEntry{}), frames(f, listedEntry{}))
	f.Add(frames(f, file, listedEntry{}), frames(f, filePiece{Kind: pieceHead, Attr: &attr{Size: 1 << 62}},
		filePiece{Kind: pieceHole, Off: 1 << 61, N: 1 << 62}, filePiece{Kind: pieceTail}))
	f.Fuzz(func(t *testing.T, first, then []byte) {
		top := t.TempDir()
		dir := filepath.Join(top, "transfer")
		asked := 0
		client := &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
			body := then
			if asked++; asked == 1 {
				body = first
			}
			if asked > 20 {
				body = nil
			}
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body)), Request: q}, nil
		})}
		r, err := Open(Config{Dir: dir, Client: client, URL: "http://other", Reserve: 1})
		must(t, err)
		r.flush = func(int) error { return nil }
		_, _ = r.SyncOnce(t.Context())
		must(t, r.Close())
		if list, _ := os.ReadDir(top); len(list) != 1 {
			t.Errorf("%v is beside the tree", list)
		}
	})
}
