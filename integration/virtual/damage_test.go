package virtual

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable/durabletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestAgentStartsAfterAnyOfItsFilesIsDamaged damages each file of a voter that runs copies, in each way, while its agent
// is down. The agent must start again, no copy may restart, and the mesh must keep its state.
func TestAgentStartsAfterAnyOfItsFilesIsDamaged(t *testing.T) {
	tiertest.Slow(t, "restarts an agent for each damage of each file")
	labels := map[string]map[string]string{hostName(3): {"damaged": "yes"}}
	Run(t, Config{Hosts: 3, Seed: 1, Labels: labels}, func(t *testing.T, m *Mesh) {
		h := m.Host(hostName(3))
		old := furnish(t, m, h)
		h.Stop()
		now := dataFiles(t, h)
		for _, kind := range slices.Sorted(maps.Keys(now)) {
			for _, d := range durabletest.Damages() {
				before := pids(m, h)
				damaged, err := d.To(present(t, h, now[kind], kind), old[kind].Content)
				if err != nil {
					t.Fatal(err)
				}
				if !damaged {
					continue
				}
				h.Start()
				intact(t, m, kind+", "+d.Name)
				Sleep(5 * time.Second) // or the next stop may come before leases are renewed
				votes(m, h)
				if after := pids(m, h); !maps.Equal(before, after) {
					t.Errorf("%s, %s: %v ran before, %v after", kind, d.Name, before, after)
				}
				h.Stop()
			}
		}
		h.Start()
		intact(t, m, "at last")
		runs := slices.DeleteFunc(m.History().Spans, func(s Span) bool { return s.Copy.App != "task" })
		if len(runs) != 1 {
			t.Errorf("a job that was to run once ran %d times: %v", len(runs), runs)
		}
	})
}

// TestCopyStartsOnItsDataDespiteADamagedMarkerFile damages the file that says which data a copy has, in each way, while the
// host is off. The copy then starts on its data, whether that was moved here or began empty.
func TestCopyStartsOnItsDataDespiteADamagedMarkerFile(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		c, h := startDatabase(t, m)
		marker := func() durabletest.File {
			paths, _ := filepath.Glob(filepath.Join(h.dataDir(), "apps/.data/*/db.0.id"))
			if len(paths) != 1 {
				t.Fatalf("markers: %v", paths)
			}
			content, err := os.ReadFile(paths[0])
			if err != nil {
				t.Fatal(err)
			}
			return durabletest.File{Path: paths[0], Content: content}
		}
		for _, empty := range []bool{false, true} {
			from := h
			h = another(m, h)
			post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: h.Name, Empty: empty})
			if m.moved(time.Minute, "db", from.Name); empty {
				c.acked = 0
			}
			c.writeUntilOn(t, h)
			old := marker().Content
			for _, d := range durabletest.Damages() {
				c.write(t, 3)
				h.Crash()
				h.rest()
				if _, err := d.To(marker(), old); err != nil {
					t.Fatal(err)
				}
				h.Start()
				c.writeUntilOn(t, h)
			}
		}
	})
}

// furnish uses every feature that leaves files on h. It returns an early version of the files.
func furnish(t *testing.T, m *Mesh, h *Host) map[string]durabletest.File {
	m.Form()
	atOnce(t, m)
	here := intent.Place{Require: []string{`damaged == "yes"`}}
	lone, gone, task := singleton("lone"), singleton("gone"), App("task", 1)
	lone.Place, gone.Place, task.Place = here, here, here
	task.Count, task.Once = nil, true
	m.Apply(App("web", 3), gone)
	m.AwaitReady(30*time.Second, "web", 3)
	m.AwaitReady(30*time.Second, "gone", 1)
	h.Stop()
	old := dataFiles(t, h)
	h.Start()

	content := []byte("#!/bin/sh\nexec sleep 1000\n")
	sum := sha256.Sum256(content)
	digest := "sha256:" + hex.EncodeToString(sum[:])
	if err := h.PutArtifact(t.Context(), digest, "run.sh", bytes.NewReader(content), int64(len(content))); err != nil {
		t.Fatal(err)
	}
	packed, beat := App("packed", 3), App("beat", 3)
	packed.Run.Artifact = digest
	beat.Reflexes = []intent.Reflex{{Name: "tell", When: "app.running", Act: []intent.Action{{Op: "emit", Target: "up"}}, Cooldown: intent.Duration(time.Minute)}}
	m.Apply(packed, beat, lone, task, App("cold", 3))
	for _, app := range []string{"packed", "beat", "cold"} {
		m.AwaitReady(30*time.Second, app, 3)
	}
	m.AwaitReady(30*time.Second, "lone", 1)
	m.Await(30*time.Second, "task ends", func(context.Context) error {
		if !h.Kernel().Exit(workload.CopyID{App: "task"}, 0) {
			return errors.New("it does not run")
		}
		return nil
	})
	if err := m.Delete(t.Context(), "gone"); err != nil {
		t.Fatal(err)
	}
	m.Await(30*time.Second, "gone is gone", func(ctx context.Context) error { return m.Gone(ctx, "gone") })
	if err := h.Post(t.Context(), "/v1/freeze", nil, api.FreezeRequest{Apps: []string{"cold"}}, nil); err != nil {
		t.Fatal(err)
	}
	for _, verb := range []string{"stop", "start"} {
		if err := h.Post(t.Context(), "/v1/local/apps/web/"+verb, nil, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	intact(t, m, "at first")
	return old
}

// intact checks that the mesh has all that furnish gave it, on all hosts.
func intact(t *testing.T, m *Mesh, when string) {
	t.Helper()
	_, err := m.TryAwait(time.Minute, func(ctx context.Context) error {
		for app, count := range map[string]int{"web": 3, "packed": 3, "beat": 3, "cold": 3, "lone": 1} {
			if err := m.Ready(ctx, app, count); err != nil {
				return fmt.Errorf("%s: %w", app, err)
			}
		}
		if frozen, _, err := brakes(ctx, m.Hosts...); err != nil || frozen != len(m.Hosts) {
			return fmt.Errorf("%d hosts are frozen: %w", frozen, err)
		}
		return m.members(ctx, len(m.Hosts))
	})
	if err != nil {
		t.Fatalf("%s: %v", when, err)
	}
	m.AwaitVoters(time.Minute, 3)
}

// TestHostWithDamagedAssignmentsKeepsItsCopiesWithoutALeader: a host with empty or outdated assignments leaves its copies
// alone until a leader answers.
func TestHostWithDamagedAssignmentsKeepsItsCopiesWithoutALeader(t *testing.T) {
	for _, how := range []string{"empty", "old"} {
		t.Run(how, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				h := m.Hosts[2]
				m.Apply(App("web", 3))
				m.AwaitReady(30*time.Second, "web", 3)
				h.Stop()
				old := dataFiles(t, h)["slice.json"].Content
				h.Start()
				m.Apply(App("later", 3))
				m.AwaitReady(30*time.Second, "later", 3)
				h.Stop()
				before := pids(m, h)
				if how == "empty" {
					old = nil
				}
				if err := os.WriteFile(filepath.Join(h.dataDir(), "slice.json"), old, 0o600); err != nil {
					t.Fatal(err)
				}
				m.Hosts[0].Kill()
				m.Hosts[1].Kill()
				h.Start()
				Sleep(time.Minute)
				if after := pids(m, h); !maps.Equal(before, after) {
					t.Errorf("without a leader %v became %v", before, after)
				}
				m.Hosts[0].Start()
				m.Hosts[1].Start()
				m.AwaitReady(time.Minute, "later", 3)
				m.AwaitReady(time.Minute, "web", 3)
				if after := pids(m, h); !maps.Equal(before, after) {
					t.Errorf("with a leader %v became %v", before, after)
				}
			})
		})
	}
}

// votes waits until a host is a voter again. A voter that has lost its log is replaced.
func votes(m *Mesh, h *Host) {
	m.Await(2*time.Minute, h.Name+" votes", func(ctx context.Context) error {
		_, err := os.Stat(filepath.Join(h.dataDir(), "raft/raft/log.db"))
		return errors.Join(err, m.members(ctx, len(m.Hosts)))
	})
	m.AwaitVoters(time.Minute, 3)
}

func pids(m *Mesh, h *Host) map[workload.CopyID]int {
	out := map[workload.CopyID]int{}
	for _, s := range m.History().Running("") {
		if s.Host == h.Name {
			out[s.Copy] = s.Pid
		}
	}
	return out
}

// dataFiles reads the files of a host, by kind.
func dataFiles(t *testing.T, h *Host) map[string]durabletest.File {
	t.Helper()
	files, err := durabletest.Files(h.dataDir())
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// present returns the present file of a kind, and puts back one that is gone because
// nothing needs it yet.
func present(t *testing.T, h *Host, was durabletest.File, kind string) durabletest.File {
	t.Helper()
	if f, ok := dataFiles(t, h)[kind]; ok {
		return f
	}
	if err := os.WriteFile(was.Path, was.Content, 0o600); err != nil {
		t.Fatal(err)
	}
	return was
}
