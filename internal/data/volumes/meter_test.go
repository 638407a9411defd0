package volumes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestDiskUsageOfAppsIsMeasuredAtGrowingIntervals: apps are measured by their files, a large one in part, and each more rarely
// with time.
func TestDiskUsageOfAppsIsMeasuredAtGrowingIntervals(t *testing.T) {
	apps := filepath.Join(t.TempDir(), "apps")
	write(t, filepath.Join(apps, "db/0/state/a/b/file"))
	write(t, filepath.Join(apps, "private/file"))
	if err := os.MkdirAll(filepath.Join(apps, "empty/0/state"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(filepath.Join(apps, "private"), filepath.Join(apps, "db/1")); err != nil { // as PID 1 makes them
		t.Fatal(err)
	}
	if err := os.Symlink("/", filepath.Join(apps, "db/0/state/link")); err != nil {
		t.Fatal(err)
	}
	m := &DiskUsageMeter{dirs: []string{apps}, apps: map[string]*measuredApp{}}
	now := time.Unix(1e9, 0)
	look := func() string { m.update(func() time.Time { return now }); return fmt.Sprint(m.UsageByApp()) }
	if got, want := look(), fmt.Sprint([]peerapi.Stored{{App: "db", Bytes: 9}}); got != want {
		t.Errorf("measured %s, want %s", got, want)
	}
	write(t, filepath.Join(apps, "db/0/state/second"))
	if got, want := look(), fmt.Sprint([]peerapi.Stored{{App: "db", Bytes: 9}}); got != want {
		t.Errorf("at once again: %s, want %s", got, want)
	}
	now = now.Add(measureEvery)
	if got, want := look(), fmt.Sprint([]peerapi.Stored{{App: "db", Bytes: 13}}); got != want {
		t.Errorf("later: %s, want %s", got, want)
	}
	if got := measureCopies([]string{filepath.Join(apps, "db")}, 3); got.files > 3 || got.entriesLeft > 0 {
		t.Errorf("at most 3: %+v", got)
	}
	written := time.Unix(1_234_567_890, 0)
	if err := errors.Join(os.Chtimes(filepath.Join(apps, "db/0/state/a/b/file"), written, written),
		os.Chtimes(filepath.Join(apps, "db/0/state/second"), written, written.Add(-time.Hour))); err != nil {
		t.Fatal(err)
	}
	now = now.Add(time.Hour)
	look()
	if got := m.UsageOfCopy(workload.CopyID{App: "db"}); got.Bytes != 9 || !got.Written.Equal(written) {
		t.Errorf("copy 0 has %+v, want 9 bytes written at %v", got, written)
	}
	if err := os.RemoveAll(filepath.Join(apps, "db")); err != nil {
		t.Fatal(err)
	}
	if got := look(); got != "[]" {
		t.Errorf("removed: %s", got)
	}
}

func write(t *testing.T, file string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte("data"), 0o644)); err != nil {
		t.Fatal(err)
	}
}

func TestDiskUsageIsRemeasuredOnDemand(t *testing.T) {
	apps := filepath.Join(t.TempDir(), "apps")
	write(t, filepath.Join(apps, "spool/0/state/first"))
	m := NewDiskUsageMeter([]string{apps}, nil, nil)
	m.update(time.Now)
	m.apps["spool"].nextDue = time.Now().Add(maxMeasureInterval)
	write(t, filepath.Join(apps, "spool/0/state/second"))

	for cordon := range 2 {
		if m.RequireFresh(true) {
			t.Errorf("cordon %d: an old measurement counts as fresh", cordon)
		}
		if m.update(time.Now); !m.RequireFresh(true) || m.UsageByApp()[0].Bytes != 8 {
			t.Errorf("cordon %d: measured %v", cordon, m.UsageByApp())
		}
		m.RequireFresh(false)
	}
}
