//go:build linux

package transfer

import (
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

func TestTruncatedTemporaryDatabaseIsReplacedOnOpen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "scratch")
	for pages := range 4 {
		db, err := openUnsyncedDB(path, bbolt.Options{})
		must(t, err)
		must(t, db.Close(), os.Truncate(path, int64((3-pages)*os.Getpagesize())))
	}
}
