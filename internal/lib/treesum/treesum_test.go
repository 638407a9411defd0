package treesum

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestFingerprintChangesWithTheFilesOnly(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(row string) error
		differs bool
	}{
		"read": {func(row string) error { _, err := os.ReadFile(row); return err }, false},
		"temporary file": {func(row string) error {
			return errors.Join(os.WriteFile(row+".pid", nil, 0o600), os.Remove(row+".pid"))
		}, false},
		"mount point": {func(row string) error { return os.Mkdir(row+".d", 0o700) }, false},
		"same size":   {func(row string) error { return os.WriteFile(row, []byte("2"), 0o600) }, true},
		"new file":    {func(row string) error { return os.WriteFile(row+"2", nil, 0o600) }, true},
		"renamed":     {func(row string) error { return os.Rename(row, row+"2") }, true},
		"deleted":     {os.Remove, true},
	} {
		top := t.TempDir()
		roots, row := []string{top, filepath.Join(top, "inner"), filepath.Join(top, "absent")}, filepath.Join(top, "inner", "row")
		err := errors.Join(os.Mkdir(roots[1], 0o700), os.WriteFile(row, []byte("1"), 0o600), os.Chtimes(row, time.Time{}, time.Unix(1e9, 0)))
		before, errBefore := Of(roots, 100)
		errChange := c.change(row)
		after, errAfter := Of(roots, 100)
		if err := errors.Join(err, errBefore, errChange, errAfter); err != nil || (before != after) != c.differs {
			t.Errorf("%s: %q became %q: %v", name, before, after, err)
		}
	}
}
