package volumes

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// replacingDirs is a driver whose ReplaceDir is a function of the test.
type replacingDirs struct {
	workload.Dirs
	replace func() error
}

func (d replacingDirs) ReplaceDir(context.Context, workload.CopyID, string) error { return d.replace() }

func TestFailingInstallationIsRetriedAtIntervals(t *testing.T) {
	apps := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		const most = int(time.Minute/inspectEvery) + 1
		tries := 0
		dirs := replacingDirs{DefaultDirLayout{apps, removed.Open(apps)}, func() error {
			if tries++; tries > most {
				cancel() // a loop without a pause would stop the virtual clock
			}
			return syscall.EROFS
		}}
		mgr, err := New(Config{
			Host: "b", Dir: filepath.Join(apps, DirName), Dirs: dirs, Removed: removed.Open(apps), Logger: slog.New(slog.DiscardHandler),
			Source:  func(string, uint64) (*http.Client, string, error) { return nil, "", os.ErrNotExist },
			Where:   func(context.Context, string) ([]topology.CopyData, bool, error) { return nil, false, os.ErrNotExist },
			Purge:   func(context.Context, workload.CopyID) error { return nil },
			Earlier: func(workload.CopyID, uint64, func() error) error { return nil },
			Retired: func(workload.CopyID, func() error) error { return nil }, HasFiles: func(workload.CopyID) bool { return false },
			Usage:   func(workload.CopyID) Usage { return Usage{} },
			Runs:    func(state.Placement) bool { return false },
			Changed: func() {},
		})
		must(t, err)

		must(t, os.MkdirAll(filepath.Join(mgr.incomingTransferDir(10), transfer.Data), 0o700))
		must(t, mgr.cfg.saveJSON(mgr.transferDoneFilePath(10), newTransferRecord(0, order(10, "a", "b", true))))
		mgr.SetAssignments(slice(state.Data{ID: 10, Origin: state.DataMoved}))
		must(t, mgr.Run(ctx))
		if tries < 2 || tries > most {
			t.Errorf("%d tries in a minute, want 2 to %d", tries, most)
		}
	})
}
