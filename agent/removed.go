package agent

import (
	"context"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
)

const (
	// expireEvery is how often a host looks for expired removed data.
	expireEvery = time.Minute
	// expireNext is how long a file system may take to show the room that a deletion made.
	expireNext = 5 * time.Second
)

// dataRemoved records where the data of a copy is after its removal.
func (m *member) dataRemoved(e removed.Entry) {
	until := e.Until.UTC().Format(time.RFC3339)
	m.log.Info("data was moved aside", "app", e.App, "copy", e.Part, "path", e.Path, "until", until)
	if id, err := workload.ParseCopyID(e.App + "/" + e.Part); err == nil {
		m.events.emit(events.New(events.AppSubject(id.App, strconv.Itoa(id.N)), events.AppDataRemoved{Path: e.Path, Until: until}))
	}
}

// expireRemoved deletes removed data that has been kept for long enough, until ctx ends.
// A host that has left its mesh does it too.
func (a *Agent) expireRemoved(ctx context.Context) error {
	needed := func(e removed.Entry) bool {
		m := a.member.Load()
		return m != nil && m.data.Needs(e)
	}
	for next := expireEvery; pause.For(ctx, next); {
		if next = expireEvery; data.Expire(a.driver.removed, needed, a.cfg.Logger) {
			next = expireNext
		}
	}
	return nil
}
