//go:build linux

package mirrors

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMissedWriteKeepsTheDiskWatchOffOverRestarts(t *testing.T) {
	dir, warning := t.TempDir(), ""
	file := filepath.Join(dir, diskWatchOffFile)
	start := func() *diskWatchGuard {
		warning = ""
		return New(Config{Dir: dir, Warn: func(text string) { warning = text }}).diskWatch
	}
	check := func(when string, g *diskWatchGuard, on bool) {
		t.Helper()
		if g.MayWatch() != on || strings.Contains(warning, file) == on {
			t.Errorf("%s: the watch may run: %v, and the warning is %q", when, g.MayWatch(), warning)
		}
	}

	g := start()
	check("at first", g, true)
	g.TurnOff("/data/db")
	check("after a miss", g, false)
	check("after a restart", start(), false)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	check("without the file", start(), true)
}
