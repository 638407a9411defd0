package client

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// zipOf returns a zip without Unix modes that holds one file.
func zipOf(t *testing.T, name, body string) string {
	t.Helper()
	var buf bytes.Buffer
	z := zip.NewWriter(&buf)
	w, err := z.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(w, body)
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.String()
}

// packed packs the artifact of one app, and returns its digest.
func packed(t *testing.T, run intent.Run) (string, error) {
	t.Helper()
	in := intent.Intents{Apps: []intent.App{{Name: "web", Run: run}}}
	b, err := New(Config{}).packLocalPackages(t.Context(), &in, "-")
	if err == nil {
		b.close()
	}
	return in.Apps[0].Run.Artifact, err
}

func TestZipNamedInTheCommandIsNotUnpacked(t *testing.T) {
	for _, c := range []struct {
		file, entry, line string
		whole             bool
	}{
		{"shop.jar", "Shop.class", "java -jar shop.jar", true},
		{"shop.jar", "Shop.class", "java -cp ./shop.jar:/opt/lib Shop", true},
		{"shop.jar", "Shop.class", "java -cp . Shop", false},
		{"app.zip", "__main__.py", "python3 app.zip", true},
		{"app.zip", "app.zip", "python3 app.zip", false},
	} {
		content := zipOf(t, c.entry, "x")
		got, err := packed(t, intent.Run{Artifact: writeFile(t, filepath.Join(t.TempDir(), c.file), content), Command: []string{"sh", "-c", c.line}})
		if asItIs := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))); err != nil || (got != asItIs) != c.whole {
			t.Errorf("%+v: %s, %v", c, got, err)
		}
	}
}

func TestProgramIsCheckedBeforeTheCommit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "pa\u0308ck")
	if err := os.MkdirAll(filepath.Join(dir, "web-1.0"), 0o755); err != nil {
		t.Fatal(err)
	}
	const script = "#!/bin/sh\n"
	for name, text := range map[string]string{"web-1.0/run.sh": script, "u\u0308.sh": script, "crlf.sh": "#!/bin/sh\r\n", "bom.sh": "\ufeff" + script} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	writeFile(t, filepath.Join(dir, "plain"), script)
	if err := os.Symlink("web-1.0", filepath.Join(dir, "current")); err != nil {
		t.Fatal(err)
	}
	composed := filepath.Join(filepath.Dir(dir), "p\u00e4ck")
	for _, c := range []struct{ program, dir, want string }{
		{"web-1.0/run.sh", "web-1.0/", ""},
		{"current/run.sh", "current", ""},
		{"./\u00fc.sh", ".", ""},
		{"./${host.name}.sh", "/tmp", ""},
		{"./run.sh", "", `has no "./run.sh", but it has "web-1.0/run.sh"`},
		{"./none", "", `at its top it has ["bom.sh"`},
		{"./crlf.sh", "", "Windows line ends"},
		{"./bom.sh", "", "byte-order mark before #!"},
		{"./plain", "", "is not executable"},
		{"./web-1.0", "", "is a directory"},
		{"sh", "data", "app.web.run.dir: "},
	} {
		_, err := packed(t, intent.Run{Artifact: composed, Command: []string{c.program}, Dir: c.dir})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	windows := writeFile(t, filepath.Join(t.TempDir(), "win.zip"), zipOf(t, "run.sh", script))
	if _, err := packed(t, intent.Run{Artifact: windows, Command: []string{"./run.sh"}}); err != nil {
		t.Error(err)
	}
}
