package agent

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/room"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

// diskNote is the key of the host note about a disk that refuses writes.
const diskNote = "disk"

// decisionLog is the file of this host's Raft log. While it has room to grow, it can record the
// changes that free a full disk: stopping, changing or deleting apps.
const decisionLog = dirRaft + "/raft/log.db"

func (m *member) newRoomWatch() *room.Watch {
	return room.New(room.Config{
		Dir: m.store.dir, Grows: []string{m.store.path(decisionLog)}, Changed: m.roomChanged, Logger: m.log,
		Low: func(lacks int64) { m.cache.packages.FreeSpace(lacks) }, Fault: m.cfg.Seams.Disk,
	})
}

// roomChanged emits one event when the disk begins to refuse writes, and one when it recovers.
// On recovery it saves the state that the disk refused.
func (m *member) roomChanged(c room.Change) {
	m.cordon.DiskChanged(c.Why) // first: an event waits for a disk that hangs
	subject := events.HostSubject(m.self.Name)
	if c.Why != "" {
		m.notes.Set(health.HostDisk, diskNote, diskRemedy(c.Why, m.store.dir)+"; until then it gets no new copies")
		m.events.emit(events.New(subject, events.HostDiskBlocked{Reason: c.Why, FreeBytes: c.Free}))
		return
	}
	m.notes.Set(health.HostDisk, diskNote, "")
	m.events.emit(events.New(subject, events.HostDiskRecovered{AfterMS: c.After.Milliseconds()}))
	if err := m.copies.SaveLocal(); err != nil {
		m.log.Warn("save local state after the disk recovered", "error", err)
	}
}

// diskRemedy explains why the disk refuses writes, with a remedy.
func diskRemedy(why, dir string) string {
	remedy := "free some room"
	switch why {
	case durable.ReadOnly:
		remedy = "repair and remount it"
	case durable.Broken, durable.Hangs:
		remedy = "look for its errors in the kernel's log"
	case durable.OverQuota:
		remedy = "raise the quota or remove files"
	case durable.NoInodes:
		remedy = "remove files"
	}
	return why + " below " + dir + ": " + remedy
}

// scratchNotes names the app with the most scratch files, if the disk is full.
func scratchNotes(why string, stored []api.Stored) []api.Note {
	if why != durable.Full || len(stored) == 0 {
		return nil
	}
	most := slices.MaxFunc(stored, func(a, b api.Stored) int { return cmp.Compare(a.Scratch, b.Scratch) })
	if most.Scratch == 0 {
		return nil
	}
	return mesh.NotesOf(health.HostDiskLow, fmt.Sprintf("app %s has %s of scratch files, most of them in %.100q: ganglion restart %[1]s deletes them", most.App, topology.DataSize(most.Scratch), most.ScratchDir))
}
