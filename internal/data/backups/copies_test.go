//go:build linux

package backups

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

func TestBackupIsDue(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 55, 0, 0, time.UTC)
	o := state.BackupOrder{Backup: intent.Backup{Schedule: "CRON_TZ=UTC 0 * * * *"}, Requested: 3}
	for name, c := range map[string]struct {
		last Record
		want time.Duration
	}{
		"at its time":        {Record{Repository: "r", Served: 3, Began: now.Add(-time.Minute)}, 5 * time.Minute},
		"the first":          {Record{}, 0},
		"another repository": {Record{Repository: "old", Served: 3, Began: now}, 0},
		"requested":          {Record{Repository: "r", Served: 2, Began: now}, 0},
		"another method":     {Record{Repository: "r", Served: 3, Began: now, Method: "files"}, 0},
		"clock set back":     {Record{Repository: "r", Served: 3, Began: now.Add(time.Hour)}, 0},
	} {
		if got := c.last.dueIn(o, "r", now); got != c.want {
			t.Errorf("%s: due in %v, want %v", name, got, c.want)
		}
	}
}

func TestLockedRepositoryIsReportedOnlyIfItStaysLockedOrAUserWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f backupFailure
		locked := &restic.Error{Kind: restic.KindLocked}
		if f.record("a", locked, false) != "" || f.record("a", locked, true) == "" || f.record("a", errors.New("no route"), false) == "" {
			t.Errorf("at first: %+v", f)
		}
		time.Sleep(lockGrace)
		if f.record("a", locked, false) == "" || time.Until(f.retryAt) != maxBackupRetry {
			t.Errorf("later: %+v", f)
		}
	})
}

func TestRestoredVolumeDirIsRenamedOnlyIfTheMatchIsUnambiguous(t *testing.T) {
	for _, c := range []struct {
		have, wanted []string
		fits         bool
	}{
		{[]string{"volumes/a"}, []string{"volumes/a", "volumes/b"}, true},
		{[]string{"volumes/old"}, []string{"volumes/new"}, true},
		{[]string{"state"}, []string{"volumes/new"}, true},
		{[]string{"volumes/old"}, []string{"state"}, true},
		{[]string{"volumes/a", "volumes/b"}, []string{"volumes/c"}, false},
		{[]string{"volumes/a", "volumes/b"}, []string{"volumes/a"}, true},
		{[]string{"volumes/a", "volumes/old"}, []string{"volumes/new", "volumes/a"}, false},
		{[]string{"volumes/a"}, []string{"volumes/b", "volumes/c"}, false},
	} {
		tree := t.TempDir()
		err := os.Mkdir(filepath.Join(tree, "state"), 0o755)
		for _, dir := range c.have {
			err = errors.Join(err, os.MkdirAll(filepath.Join(tree, dir, "rows"), 0o755))
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := AlignVolumeDirs(tree, c.wanted); (err == nil) != c.fits || isRealDir(tree, c.wanted[0]+"/rows") != c.fits {
			t.Errorf("%q for %q: %v", c.have, c.wanted, err)
		}
	}
}

// A volume that gets a path moves from the state directory to one of its own.
func TestBackupMadeBeforeAVolumeGotAMountPathIsNotRestored(t *testing.T) {
	tree, wanted := t.TempDir(), []string{"volumes/data", "volumes/uploads"}
	if err := errors.Join(os.MkdirAll(tree+"/state/rows", 0o755), os.MkdirAll(tree+"/volumes/uploads/photos", 0o755)); err != nil {
		t.Fatal(err)
	}
	if AlignBackupVolumeDirs(tree, wanted) == nil {
		t.Error("the app would start without its rows")
	}
	if err := AlignVolumeDirs(tree, wanted); err != nil {
		t.Errorf("kept data, whose state directory need not be a volume: %v", err)
	}
}
