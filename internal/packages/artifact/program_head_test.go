package artifact

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFirstBytesOfAPackagedProgramAreReadThroughSymlinks(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "v2/bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "v2/bin/web"), []byte("01234567890123456789 and more"), 0o755); err != nil {
		t.Fatal(err)
	}
	for link, target := range map[string]string{"current": "v2", "web": "current/bin/web", "v2/bin/up": "../../web", "nowhere": "v1"} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	pkg, err := PackPath(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	defer pkg.Close()

	const head = "01234567890123456789"
	for name, want := range map[string]string{"./v2/bin/web": head, "./web": head, "current/bin/up": head, "./nowhere/web": "", "./v2": "", "../web": ""} {
		if got, err := ReadProgramHead(t.Context(), pkg.file, name, ""); err != nil || string(got) != want {
			t.Errorf("%s begins with %q (%v), want %q", name, got, err, want)
		}
	}
}
