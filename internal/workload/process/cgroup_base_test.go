//go:build linux

package process

import (
	"os"
	"path/filepath"
	"testing"
)

func TestBaseCgroupIsRemovedAfterAKilledAgent(t *testing.T) {
	base := filepath.Join(t.TempDir(), "base")
	if err := os.MkdirAll(filepath.Join(base, "web.4"), 0o755); err != nil {
		t.Fatal(err)
	}
	(&cgroups{v2: base}).removeEmptyCgroups()
	if _, err := os.Stat(base); err == nil {
		t.Error("the base is left")
	}
}
