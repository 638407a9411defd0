package agent

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/diskwatch"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// diskNote is the key of the host note about a disk that refuses writes.
const diskNote = "disk"

// raftLogFile is the path of this host's Raft log. The disk monitor keeps space available for it to grow. Users free a full
// disk by stopping, changing or deleting apps, and each of those needs a write to this log.
const raftLogFile = dirRaft + "/raft/log.db"

func (m *meshMember) newDiskSpaceMonitor() *diskwatch.DiskMonitor {
	return diskwatch.New(diskwatch.Config{
		Dir: m.store.dir, Grows: []string{m.store.path(raftLogFile)}, Changed: m.diskStateChanged, Logger: m.log,
		Low: func(lacks int64) { m.packages.manager.NotifyLowDiskSpace(lacks) }, Fault: m.cfg.seams().Disk,
	})
}

// diskStateChanged emits one event when the disk begins to refuse writes, and one when it recovers. On recovery it saves
// the state that could not be written.
func (m *meshMember) diskStateChanged(c diskwatch.DiskStateChange) {
	m.host.cordon.SetDiskError(c.Why) // cordon first, because recording an event blocks on a hung disk
	subject := eventlog.HostSubject(m.self.Name)
	if c.Why != "" {
		m.warnings.Set(troubles.HostDisk, diskNote, describeDiskFault(c.Why, m.store.dir)+"; until then it gets no new copies")
		m.events.emit(eventlog.New(subject, events.HostDiskBlocked{Reason: c.Why, FreeBytes: c.Free}))
		return
	}
	m.warnings.Set(troubles.HostDisk, diskNote, "")
	m.events.emit(eventlog.New(subject, events.HostDiskRecovered{AfterMS: c.After.Milliseconds()}))
	if err := m.copies.SaveLocallyStoppedCopies(); err != nil {
		m.log.Warn("save local state after the disk recovered", "error", err)
	}
}

// describeDiskFault explains why the disk refuses writes, with a remedy.
func describeDiskFault(reason, dir string) string {
	remedy := "free some room"
	switch reason {
	case durable.ReadOnly:
		remedy = "repair and remount it"
	case durable.Broken, durable.Hangs:
		remedy = "look for its errors in the kernel's log"
	case durable.OverQuota:
		remedy = "raise the quota or remove files"
	case durable.NoInodes:
		remedy = "remove files"
	}
	return reason + " below " + dir + ": " + remedy
}

// scratchFileNotes names the app with the most scratch files, if the disk is full.
func scratchFileNotes(diskFault string, stored []peerapi.Stored) []api.Note {
	if diskFault != durable.Full || len(stored) == 0 {
		return nil
	}
	most := slices.MaxFunc(stored, func(a, b peerapi.Stored) int { return cmp.Compare(a.Scratch, b.Scratch) })
	if most.Scratch == 0 {
		return nil
	}
	return mesh.WarningsFromTexts(troubles.HostDiskLow, fmt.Sprintf("app %s has %s of scratch files, most of them in %.100q: delete them with ganglion exec, or update the app",
		most.App, bytesize.Decimal(most.Scratch), most.ScratchDir))
}
