package agent

import (
	"context"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

const (
	// expireEvery is how often a host looks for data of removed copies whose retention time has passed.
	expireEvery = time.Minute
	// expireNext is the pause after a deletion, because a file system may take that long to show the freed space.
	expireNext = 5 * time.Second
)

// emitCopyDataRemoved logs and emits where the data of a removed copy was moved to, and until when it is kept.
func (m *meshMember) emitCopyDataRemoved(e removed.Entry) {
	until := e.Until.UTC().Format(time.RFC3339)
	m.log.Info("data was moved aside", "app", e.App, "copy", e.Part, "path", e.Path, "until", until)
	if id, err := workload.ParseCopyID(e.App + "/" + e.Part); err == nil {
		m.events.emit(eventlog.New(eventlog.AppSubject(id.App, strconv.Itoa(id.N)), events.AppDataRemoved{Path: e.Path, Until: until}))
	}
}

// deleteExpiredCopyData deletes the data of removed copies once its retention time has passed, until ctx ends. It also runs on
// a host that has left its mesh.
func (a *Agent) deleteExpiredCopyData(ctx context.Context) error {
	for next := expireEvery; sleep.For(ctx, next); {
		if err := a.driver.removed.SaveDeadlines(); err != nil {
			a.cfg.Logger.Debug("save the deadlines of kept data", "error", err)
		}

		m := memberOf(a)
		freedSpace, onFullDisk := volumes.Expiry{
			Store: a.driver.removed, Logger: a.cfg.Logger,
			Needed:     func(e removed.Entry) bool { return m != nil && m.data.IsTrashEntryInUse(e) },
			Superseded: func(e removed.Entry) bool { return m != nil && m.data.IsTrashEntrySuperseded(ctx, e) },
			Deleted: func(e removed.Entry, early bool) {
				if id, ok := volumes.CopyOfTrashEntry(e); ok && m != nil {
					m.events.emit(eventlog.New(eventlog.AppSubject(id.App, strconv.Itoa(id.N)), events.AppDataDeleted{Path: e.Path, Early: early}))
				}
			},
		}.Run()
		if m != nil {
			m.warnings.Set(troubles.HostKeptData, "kept data", describeKeptDataOnFullDisk(onFullDisk))
		}
		if next = expireEvery; freedSpace {
			next = expireNext
		}
	}
	return nil
}

// describeKeptDataOnFullDisk returns the host's note about kept data that a full disk does not delete, or "".
func describeKeptDataOnFullDisk(list []removed.Entry) string {
	if len(list) == 0 {
		return ""
	}
	return "the mesh may have no other copy of the kept data of app " + list[0].App + ", so it stays; " +
		"free other space, or see ganglion volume list and delete what you no longer need with ganglion volume clear"
}
