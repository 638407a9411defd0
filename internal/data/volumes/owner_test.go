//go:build linux

package volumes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

func TestMirrorIsOverwrittenOnlyByTheSameDataOrItsDescendant(t *testing.T) {
	first := topology.Lineage("").RestartHistory(1)
	for _, c := range []struct {
		name             string
		mirror, arriving topology.Lineage
		lossAt           int64
		want             bool
	}{
		{"same", first, first, 0, true},
		{"older", first, first.Next(), 200, true},
		{"newer", first.Next(), first, 0, false},
		{"forked", first.Next(), first.Fork(2), 0, false},
		{"on another timeline", first.Fork(2), first.Fork(3).Next(), 0, false},
		{"unrelated", first.Fork(5), topology.Lineage("").RestartHistory(2).Fork(5), 0, false},
		{"of an earlier release", "", first, 50, true},
		{"of an earlier release, before a restore", "", first, 200, false},
		{"restored on an earlier release", first, "", 200, false},
	} {
		held := transfer.MirrorState{Label: string(c.mirror), Taken: time.UnixMilli(100)}
		if got := new(Manager).Overwrites(state.MirrorOrder{LossAt: c.lossAt}, held, c.arriving); got != c.want {
			t.Errorf("%s: overwritten %t", c.name, got)
		}
	}
}

// begun returns a host on which db/0 has started with the data number 5, and has written.
func begun(t *testing.T, n *net, name string) *host {
	h := n.hosts[name]
	h.put(t, "first")
	must(t, h.PrepareCopyData(t.Context(), db, state.Data{ID: 5}))
	return h
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (h *host) lineage() topology.Lineage { return h.metadata.readFromDisk(db).Lineage }

// keeps returns the only entry of removed/, and checks its content.
func (h *host) keeps(t *testing.T, want string) removed.Entry {
	t.Helper()
	list := h.cfg.Removed.List()
	if len(list) != 1 {
		t.Fatalf("host %s keeps %+v", h.name, list)
	}
	if got, err := os.ReadFile(filepath.Join(list[0].Path, "state/file")); string(got) != want {
		t.Errorf("host %s keeps %q (%v), want %q", h.name, got, err, want)
	}
	return list[0]
}

func TestOnlyDataOfADeletedAppIsPurged(t *testing.T) {
	for name, purge := range map[string]func(h *host, created uint64) error{
		"at a start":      func(h *host, created uint64) error { return h.ClaimCopyDir(t.Context(), db, created) },
		"by housekeeping": func(h *host, created uint64) error { return h.Purge(t.Context(), db, created, h.cfg.Purge) },
	} {
		t.Run(name, func(t *testing.T) {
			a := begun(t, newNet(t, "a"), "a")
			had := a.lineage()
			must(t, purge(a, 5))
			a.has(t, "first")
			must(t, purge(a, 6))
			if r := had.Compare(a.lineageOfTrashEntry(a.keeps(t, "first"))); r != topology.RelationOlder || a.lineage() != "" {
				t.Errorf("the last marker is %s to the kept data; the marker has %q", r, a.lineage())
			}
		})
	}
}

func TestDataLeftBehindByAMoveCountsAsOlderThanTheMovedData(t *testing.T) {
	n := newNet(t, "a", "b")
	a, b := begun(t, n, "a"), n.hosts["b"]
	n.move(10, state.Data{ID: 5}, a, b, "second")
	a.cleanUpTransfers(t.Context())
	if r := a.lineageOfTrashEntry(a.keeps(t, "second")).Compare(b.lineage()); r != topology.RelationOlder {
		t.Errorf("the data that stays behind is %s", r)
	}
}

func TestRolledBackDiskIsDetectedAsDiverged(t *testing.T) {
	n := newNet(t, "a")
	a, first := begun(t, n, "a"), state.Data{ID: 5}
	round := func(mirror topology.Lineage) topology.Lineage {
		_, err := a.Source(db, first, mirror)
		must(t, err)
		l, err := a.Advance(db, first)
		must(t, err)
		return l
	}
	round("")
	saved, err := os.ReadFile(a.cfg.copyFilePath(db, idSuffix))
	must(t, err)
	mirror := round("")
	for _, heard := range []topology.Lineage{"", mirror} { // the round is for another holder, or for this one
		a.stop()
		must(t, os.WriteFile(a.cfg.copyFilePath(db, idSuffix), saved, 0o600))
		n.start(a)
		round(heard)
		lost := a.metadata.readFromDisk(db).Checkpoint.Loss.Why != ""
		if r := mirror.Compare(round("")); r != topology.RelationForked || lost != (heard != "") {
			t.Errorf("heard %q: the mirror is %s; a loss is recorded: %t", heard, r, lost)
		}
	}
}

func TestCleanupKeepsTransferredDataThatACopyMayHaveUsed(t *testing.T) {
	for number, kept := range map[uint64]bool{5: false, 11: true} {
		n := newNet(t, "a", "b")
		a, b, o := begun(t, n, "a"), n.hosts["b"], order(10, "a", "b", true)
		a.SetAssignments(slice(state.Data{ID: 5}, o))
		b.SetAssignments(slice(state.Data{}, o))
		b.until(t, 10, done)
		b.stop()
		b.SetAssignments(slice(state.Data{}))
		must(t, b.cleanUpEndedTransfer(t.Context(), b.transferDoneFilePath(10), newTransferRecord(0, o), topology.CopyData{Host: "a", Number: number}))
		if exists(b.incomingTransferDir(10)) || (len(b.cfg.Removed.List()) == 1) != kept {
			t.Errorf("the copy has data %d, and the host keeps %+v", number, b.cfg.Removed.List())
		}
	}
}

func TestOldDataIsNotDeletedWhileARestoreNeedsIt(t *testing.T) {
	a, empty := begun(t, newNet(t, "a"), "a"), state.Data{ID: 6, Origin: state.DataEmpty}
	must(t, a.PrepareCopyData(t.Context(), db, empty))
	a.put(t, "second")
	o := order(10, "a", "a", false)
	o.Source = state.Source{Holder: state.Holder{Host: "a"}, Kept: a.trashEntryID(a.keeps(t, "first"))}
	o.Spec.Volumes = map[string]intent.Volume{"data": {}}
	a.SetAssignments(slice(empty, o))
	a.until(t, 10, done)
	if err := a.DeleteRetainedData(t.Context(), o.Source.Kept); err == nil {
		t.Error("the source of a recovery was deleted")
	}
	if err := a.DeleteRetainedData(t.Context(), a.keptDataIDOfCopy(db, a.metadata.readFromDisk(db))); err != nil {
		t.Error(err)
	}
	a.has(t, "second")
	restored := state.Data{ID: 10, Origin: state.DataMoved}
	a.SetAssignments(slice(restored))
	must(t, a.PrepareCopyData(t.Context(), db, restored))
	a.has(t, "first")
	must(t, a.DeleteRetainedData(t.Context(), a.trashEntryID(a.keeps(t, "second"))))
	waittest.Until(t, "nothing is kept", func() bool { return len(a.Inventory().Kept) == 0 })
}

func TestRestoreChecksFreeSpaceFirst(t *testing.T) {
	a, o := begun(t, newNet(t, "a"), "a"), order(10, "a", "a", false)
	o.Source = state.Source{Target: "vault", Snapshot: "1234", Bytes: 1 << 60}
	a.SetAssignments(slice(state.Data{ID: 5}, o))
	a.until(t, 10, func(o state.TransferObs) bool { return o.Why != "" })
	if why := a.IncomingTransfers()[0].Why; !strings.Contains(why, "no room on the disk of host a") {
		t.Error(why)
	}
}

func TestRemovedDataExpiresAtItsDeadlineOrEarlierIfItMay(t *testing.T) {
	now := time.Unix(1e9, 0)
	list := []removed.Entry{
		{App: "a", Until: now.Add(-time.Hour)}, {App: "b", Until: now},
		{App: "c", Until: now.Add(time.Second)}, {App: "d", Until: now.Add(time.Hour)},
	}
	for _, c := range []struct {
		list        []removed.Entry
		early, want string
	}{{list, "", "ab"}, {list, "cd", "ab"}, {list[2:], "", ""}, {list[2:], "cd", "c"}, {list[2:], "d", "d"}, {nil, "a", ""}} {
		got := ""
		for _, e := range expiredEntries(c.list, now, func(e removed.Entry) bool { return strings.Contains(c.early, e.App) }) {
			got += e.App
		}
		if got != c.want {
			t.Errorf("of %v, with %q superseded: %q", c.list, c.early, got)
		}
	}
}

func TestOnlyAvailableDataWithAllItsWritesSupersedesKeptData(t *testing.T) {
	const kept = topology.Lineage("1:1.5")
	for present, want := range map[topology.Lineage]bool{"1:1.0": true, "1:1.5:2.0": true, "1:1.4:2.0": false, "3:3.0": false, "": false} {
		if got := supersedes(topology.CopyData{Available: true, Lineage: present}, kept); got != want || supersedes(topology.CopyData{Lineage: present}, kept) {
			t.Errorf("%q supersedes %q: %t", present, kept, got)
		}
	}
}

// apply --kept-data declares the successor of a deleted app stopped, and then restores the data that the host reports.
func TestDataOfADeletedAppIsReportedWhileItsSuccessorIsStopped(t *testing.T) {
	a := begun(t, newNet(t, "a"), "a")
	a.SetAssignments(slice(state.Data{}))
	waittest.Until(t, "the data is kept", func() bool { return len(a.Inventory().Kept) == 1 })
	id := a.Inventory().Kept[0].ID

	a.SetAssignments(slice(state.Data{ID: 5}))
	waittest.Until(t, "the data is in use", func() bool { return len(a.Inventory().Kept) == 0 })

	successor := slice(state.Data{ID: 9})
	successor.Assignments[0].Created = 8
	a.SetAssignments(successor)
	waittest.Until(t, "the data is kept again", func() bool { return len(a.Inventory().Kept) == 1 && a.Inventory().Kept[0].ID == id })
	_, err := a.ensureDataInTrash(t.Context(), id)
	must(t, err)
	a.keeps(t, "first")
}
