package artifact

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// unpacked stores and unpacks a package as a host does.
func unpacked(t *testing.T, r io.Reader, plain string) string {
	t.Helper()
	s := newStore(t)
	d, err := s.Put(t.Context(), r, PutOptions{Name: plain})
	if err != nil {
		t.Fatal(err)
	}
	dir, err := s.Unpack(t.Context(), d, plain)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestZipFromWindows(t *testing.T) {
	var buf bytes.Buffer
	z := zip.NewWriter(&buf)
	for name, body := range map[string]string{"run.sh": "#!/bin/sh\n", `bin\`: "", `bin\web`: "\x7fELF", `data\hello.txt`: "hello"} {
		w, err := z.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		io.WriteString(w, body)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	dir := unpacked(t, &buf, "")
	for name, want := range map[string]os.FileMode{"run.sh": modeExec, "bin/web": modeExec, "data/hello.txt": modeFile} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode() != want {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	if got := content(t, dir)["run.sh"]; got != "#!/bin/sh\n" {
		t.Errorf("run.sh holds %q", got)
	}
}

func TestPackageMadeFromAJarContainsTheJarFile(t *testing.T) {
	jar := makeZip(t, member{name: "Shop.class", mode: 0o644, body: "\xca\xfe\xba\xbe"})
	path := filepath.Join(t.TempDir(), "shop.jar")
	if err := os.WriteFile(path, jar, 0o644); err != nil {
		t.Fatal(err)
	}
	l, err := PackPath(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r, err := l.Reader()
	if err != nil {
		t.Fatal(err)
	}
	if got := content(t, unpacked(t, r, "")); len(got) != 1 || got["shop.jar"] != string(jar) {
		t.Errorf("pushed: %q", got)
	}
	if got := content(t, unpacked(t, bytes.NewReader(jar), "shop.jar")); got["Shop.class"] == "" || got["shop.jar"] != string(jar) {
		t.Errorf("downloaded: %q", got)
	}
}

func TestGzippedProgramIsRefusedAsNotATarArchive(t *testing.T) {
	var buf bytes.Buffer
	z := gzip.NewWriter(&buf)
	io.WriteString(z, "#!/bin/sh\n")
	z.Close()
	path := filepath.Join(t.TempDir(), "web.gz")
	if err := os.WriteFile(path, buf.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := PackPath(t.Context(), path); err == nil || !strings.Contains(err.Error(), "not a tar") {
		t.Errorf("got %v", err)
	}
}
