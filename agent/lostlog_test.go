package agent

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// The only voter of a mesh loses its log. Its copies run on, nothing is decided from an
// empty topology, and all is as before once the log is put back.
func TestSingleVoterSurvivesLossOfItsRaftLog(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	h.apply(t, sleeper("web", 1))
	pid := h.awaitReady(t, "web", 1).Copies[0].Pid
	h.stop(t)
	server := filepath.Join(h.cfg.DataDir, dirRaft, "raft")
	backup := filepath.Join(t.TempDir(), "raft")
	if err := os.CopyFS(backup, os.DirFS(server)); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(server, "log.db"), 5*4096); err != nil {
		t.Fatal(err)
	}

	h.run(t)
	runs := func() error {
		if m := memberOf(h.agent); m == nil || !slices.ContainsFunc(m.copies.Reports(), func(r copies.CopyReport) bool { return r.Pid == pid }) {
			return os.ErrProcessDone
		}
		return nil
	}
	waittest.For(t, "the copy is adopted", runs)
	if node := memberOf(h.agent).raft.Node(); len(node.Status().Peers) > 0 || node.State().Revision() != 0 {
		t.Errorf("a server without its log is in a quorum: %+v", node.Status())
	}

	h.stop(t)
	if err := os.RemoveAll(server); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(server, os.DirFS(backup)); err != nil {
		t.Fatal(err)
	}
	h.run(t)
	if now := h.awaitReady(t, "web", 1).Copies[0].Pid; now != pid {
		t.Errorf("pid %d, it was %d", now, pid)
	}
}
