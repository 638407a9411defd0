package agent

import (
	"context"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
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
		m.events.emit(events.New(events.AppSubject(id.App, strconv.Itoa(id.N)), events.AppDataRemoved{Path: e.Path, Until: until}))
	}
}

// deleteExpiredCopyData deletes the data of removed copies once its retention time has passed, until ctx ends. It also runs on
// a host that has left its mesh.
func (a *Agent) deleteExpiredCopyData(ctx context.Context) error {
	needed := func(e removed.Entry) bool {
		m := a.member.Load()
		return m != nil && m.data.IsTrashEntryInUse(e)
	}
	for next := expireEvery; sleep.For(ctx, next); {
		if err := a.driver.removed.SaveDeadlines(); err != nil {
			a.cfg.Logger.Debug("save the deadlines of kept data", "error", err)
		}
		if next = expireEvery; data.Expire(a.driver.removed, needed, a.cfg.Logger) {
			next = expireNext
		}
	}
	return nil
}
