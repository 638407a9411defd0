//go:build linux

package process

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The copy's directory is as an image with the user 999 leaves it.
func TestPlainProcessCanReadDataLeftByAContainersUser(t *testing.T) {
	needRoot(t)
	d := fresh(t, Config{})
	s := shell(0, `cat "$STATE_DIR/rows" 2>&1; exec sleep 1000`)
	state := d.StateDir(s.ID)
	rows := filepath.Join(state, "rows")
	if err := errors.Join(os.MkdirAll(state, 0o700), os.WriteFile(rows, []byte("42\n"), 0o600), os.Chown(rows, 999, 999), os.Chown(state, 999, 999)); err != nil {
		t.Fatal(err)
	}
	defer stop(t, start(t, d, s, 1), 0)
	if got := printed(t, d, s.ID); strings.TrimSpace(got) != "42" {
		t.Errorf("the copy reads %q", got)
	}
}

func TestStartErrorSaysHowToConvertASystemdDriverDirectory(t *testing.T) {
	d := fresh(t, Config{})
	s := shell(0, `cat "$STATE_DIR/rows" 2>&1; exec sleep 1000`)
	own, private := d.CopyDir(s.ID), filepath.Join(dataDir(t), "private")
	state := filepath.Join(private, stateDir)
	if err := errors.Join(os.MkdirAll(state, 0o700), os.WriteFile(filepath.Join(state, "rows"), []byte("42\n"), 0o600),
		os.MkdirAll(filepath.Dir(own), 0o711), os.Symlink(private, own)); err != nil {
		t.Fatal(err)
	}
	_, err := d.Start(ctxOf(t), s, 1)
	if err == nil || !strings.Contains(err.Error(), "and run: ") {
		t.Fatalf("start: %v", err)
	}
	_, remedy, _ := strings.Cut(err.Error(), "and run: ")
	if out, err := exec.Command("sh", "-c", remedy).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", remedy, err, out)
	}
	defer stop(t, start(t, d, s, 1), 0)
	if got := printed(t, d, s.ID); strings.TrimSpace(got) != "42" {
		t.Errorf("the copy reads %q", got)
	}
}
