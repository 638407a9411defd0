package agent

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestDataDirLockWaitsForAKilledAgentsChild: a child that a killed agent was about to execute holds the lock for
// a moment longer. A running agent holds it permanently.
func TestDataDirLockWaitsForAKilledAgentsChild(t *testing.T) {
	dir := t.TempDir()
	held, err := os.Create(filepath.Join(dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Flock(int(held.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	if _, err := openStore(dir); err == nil || !strings.Contains(err.Error(), "another agent") {
		t.Errorf("open a directory that is held: %v", err)
	}
	time.AfterFunc(50*time.Millisecond, func() { held.Close() })
	s, err := openStore(dir)
	if err != nil {
		t.Fatal(err)
	}
	s.close()
}

// TestForgetMeshRemovesMeshStateAndKeepsData: all state that refers to a mesh's log is removed with the mesh. The data of
// copies stays.
func TestForgetMeshRemovesMeshStateAndKeepsData(t *testing.T) {
	s := &store{dir: t.TempDir()}
	gone := []string{"slice.json", "leases-ended.json", "local-stops.json", "supervision/db.0.json", "reflexes/addresses.json"}
	stay := []string{"apps/db/0/state/file", "ports.json", "reflexes/throttles.json"}
	for _, name := range append(gone, stay...) {
		write(t, s.path(name))
	}
	if err := s.removeMeshFiles(); err != nil {
		t.Fatal(err)
	}
	for _, name := range append(gone, stay...) {
		if _, err := os.Stat(s.path(name)); (err == nil) != slices.Contains(stay, name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
