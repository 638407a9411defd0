package main

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"path/filepath"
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
	b, err := pack(t.Context(), &cli{errs: io.Discard}, &in, "-")
	if err == nil {
		b.close()
	}
	return in.Apps[0].Run.Artifact, err
}

func TestZipThatTheCommandNamesStaysAFile(t *testing.T) {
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
