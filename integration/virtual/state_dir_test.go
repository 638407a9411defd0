package virtual

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A copy without a volume writes to $STATE_DIR while it is updated, drained, and moved back. It finds all its writes, and
// no host keeps a directory on which it could start with older ones.
func TestStateDirSurvivesUpdatesAndPlannedMoves(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		db := App("db", 1)
		m.Apply(db)
		m.AwaitReady(20*time.Second, "db", 1)
		c, first := &counter{m: m}, m.History().Running("db")[0].Host
		writeUntil := func(what string, done func(ctx context.Context, host string) bool) {
			m.Await(2*time.Minute, what, func(ctx context.Context) error {
				if err := c.step(); err != nil {
					t.Fatal(err)
				}
				run := m.History().Running("db")
				if len(run) > 1 {
					t.Fatalf("it runs as %v", run)
				}
				if len(run) == 0 || !done(ctx, run[0].Host) {
					return fmt.Errorf("it runs as %v", run)
				}
				return c.step()
			})
		}
		begun := time.Now()
		writeUntil("its host has seen the files", func(context.Context, string) bool { return time.Since(begun) > 5*time.Second })

		db.Run.Env = map[string]string{"V": "2"}
		m.Apply(db)
		writeUntil("the update ends", func(ctx context.Context, _ string) bool {
			st, err := m.Status(ctx, "db")
			return err == nil && st.Rollout.From != "" && st.Rollout.Outcome != ""
		})

		m.must("drain", m.Drain(t.Context(), first, false))
		writeUntil("it has left", func(_ context.Context, host string) bool { return host != first })
		second := m.History().Running("db")[0].Host
		m.must("undrain", m.Drain(t.Context(), first, true))
		m.Post("/v1/apps/db/move", api.MoveRequest{Host: first}, nil)
		writeUntil("it is back", func(_ context.Context, host string) bool { return host == first })
		writeUntil("its old directory is set aside", func(context.Context, string) bool {
			_, err := os.Stat(c.file(second))
			return err != nil
		})
	})
}

func TestFilesOfASurgeCopyAreSetAside(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := App("web", 1)
		web.Update.Order = intent.OrderStartFirst
		m.Apply(web)
		m.AwaitReady(20*time.Second, "web", 1)
		Sleep(10 * time.Second) // only a version that has proved itself gets a surge copy
		web.Run.Env = map[string]string{"V": "2"}
		m.Apply(web)
		awaitCopies := func(n int) {
			m.Await(time.Minute, fmt.Sprint(n, " copies run"), func(context.Context) error {
				if run := m.History().Running("web"); len(run) != n {
					return fmt.Errorf("it runs as %v", run)
				}
				return nil
			})
		}

		awaitCopies(2)
		h := m.Hosts[0]
		stale := filepath.Join(h.CopyDir("web/1"), "state", "rows")
		m.must("make the directory", os.MkdirAll(filepath.Dir(stale), 0o755))
		m.must("write", os.WriteFile(stale, []byte("stale"), 0o644))
		m.Await(time.Minute, "the surge copy is gone", func(ctx context.Context) error {
			st, err := m.Status(ctx, "web")
			if err == nil && (st.Rollout.Outcome == "" || len(st.Copies) != 1) {
				err = fmt.Errorf("it has %+v", st.Copies)
			}
			return err
		})

		web.Count = new(2)
		m.Apply(web)
		m.AwaitReady(time.Minute, "web", 2)
		if _, err := os.Stat(stale); err == nil {
			t.Error("web/1 runs on the files of the surge copy")
		}
		if kept, _ := filepath.Glob(filepath.Join(h.dataDir(), "removed/web/1-*/state/rows")); len(kept) != 1 {
			t.Errorf("the kept files are %v", kept)
		}
	})
}
