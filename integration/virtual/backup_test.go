package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// backUpRaft copies raft/ of a host, and returns a function that puts the copy back.
func backUpRaft(t *testing.T, h *Host) (putBack func()) {
	dir, backup := filepath.Join(h.dataDir(), "raft"), t.TempDir()
	h.Stop()
	if err := errors.Join(os.RemoveAll(filepath.Join(dir, "reserve")), os.CopyFS(backup, os.DirFS(dir))); err != nil {
		t.Fatal(err)
	}
	h.Start()
	return func() {
		if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(backup))); err != nil {
			t.Fatal(err)
		}
	}
}

// An app survives although the first two voters to return from a power cut lack it: one was
// off, and the other has its log from a backup.
func TestAppSurvivesAVoterWhoseRaftLogIsRestoredFromABackup(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		current, lagging, restored := m.Hosts[0], m.Hosts[1], m.Hosts[2]
		putBack := backUpRaft(t, restored)
		Sleep(10 * time.Second)
		lagging.Crash()
		Sleep(20 * time.Second)
		m.Apply(App("late", 2))
		m.AwaitReady(time.Minute, "late", 2)
		Sleep(3 * time.Second)
		current.Crash()
		restored.Crash()
		putBack()
		restored.Start()
		lagging.Start()
		Sleep(20 * time.Second)
		current.Start()
		m.AwaitReady(2*time.Minute, "late", 2)
	})
}

// The only voter goes back to a backup. Both hosts say that they are ahead of the mesh, also
// the one whose agent ran on, and the remedy that they name works.
func TestHostsReportStateNewerThanARestoredMesh(t *testing.T) {
	Run(t, Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		voter := m.Leader()
		putBack := backUpRaft(t, voter)
		Sleep(20 * time.Second)
		m.Apply(App("late", 2))
		m.AwaitReady(time.Minute, "late", 2)
		noted := func(want bool) func(context.Context) error {
			return func(ctx context.Context) error {
				var hosts []api.Host
				err := m.Get(ctx, "/v1/hosts", nil, &hosts)
				for _, h := range hosts {
					if strings.Contains(h.Note, "delete slice.json in its data_dir, and start it") != want {
						return fmt.Errorf("%s has the note %q", h.Name, h.Note)
					}
				}
				return err
			}
		}
		m.Await(time.Second, "no note after a plain restart", noted(false))
		voter.Stop()
		putBack()
		voter.Start()
		m.Await(time.Minute, "both hosts have the note", noted(true))
		if _, err := os.Stat(filepath.Join(another(m, voter).dataDir(), "superseded.snap")); err != nil {
			t.Errorf("the non-voter has kept its log, which has diverged: %v", err)
		}

		m.freshness.mu.Lock()
		clear(m.freshness.last) // the hosts go back on purpose
		m.freshness.mu.Unlock()
		for _, h := range m.Hosts {
			h.Stop()
			if err := os.Remove(filepath.Join(h.dataDir(), "slice.json")); err != nil {
				t.Fatal(err)
			}
			h.Start()
		}
		m.Await(time.Minute, "the unknown app stops", func(ctx context.Context) error { return m.Gone(ctx, "late") })
		m.Await(time.Minute, "the notes are gone", noted(false))
	})
}
