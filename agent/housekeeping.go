package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/trust"
	"github.com/ganglion-mesh/ganglion/workload"
)

// housekeepingEvery is how often the host looks for files of deleted apps.
const housekeepingEvery = 30 * time.Second

// housekeeper removes the files of deleted apps, and updates the notes that depend on time.
type housekeeper struct {
	self        *mesh.Self
	pool        *gossip.Pool
	links       *mesh.Links
	notes       *mesh.Notes
	assignments *assignmentStore
	copies      *copies.Manager
	data        *data.Keeper
	guard       *identityGuard
	log         *slog.Logger
}

// run removes the files of deleted apps until ctx ends. State survives every move and version
// of an app, and is removed only when the leader confirms the deletion.
func (h *housekeeper) run(ctx context.Context) error {
	logged := ""
	for pause.For(ctx, housekeepingEvery) {
		if hint := rejoinHint(h.pool); hint != logged {
			logged = hint
			if hint != "" {
				h.log.Warn("this host sees no other of its mesh", "why", hint)
			}
		}
		if h.guard.twin.gone() {
			h.notes.Set(health.HostIdentity, "identity", "")
		}
		h.notes.Set(health.HostCertificate, "certificate", certificateNote(h.self.Identity, h.self.Identity.Now()))
		h.purge(ctx)
	}
	return nil
}

// certificateNotice is how long before the end of the mesh's authority the host has a note about it.
const certificateNotice = 90 * 24 * time.Hour

// certificateNote is empty while the certificate of the mesh's authority lasts long enough. That of
// the host is renewed.
func certificateNote(id *trust.Identity, now time.Time) string {
	ends, ok := errors.AsType[*trust.ExpiredError](id.CheckAuthority(now.Add(certificateNotice)))
	if !ok {
		return ""
	}
	return fmt.Sprintf("the certificate of %s ends on %s: %s", ends.Whose, ends.Ended.UTC().Format(time.DateOnly), ends.Remedy)
}

// purge makes one pass over the files of deleted apps.
func (h *housekeeper) purge(ctx context.Context) {
	ended, purged := map[string]uint64{}, kept{}
	for key, created := range h.leftBehind() {
		if _, asked := ended[key.App]; !asked {
			ended[key.App] = h.deletedBefore(ctx, key.App)
		}
		if before := ended[key.App]; before != math.MaxUint64 && (created == 0 || created >= before) {
			continue
		}
		h.log.Info("app was deleted: removing its files from this host", "copy", key.String())
		if err := h.data.Purge(ctx, workload.CopyID(key), ended[key.App], h.copies.Purge); err != nil {
			h.log.Warn("remove the files of a copy", "copy", key.String(), "error", err)
			continue
		}
		purged[key] = created
	}
	if len(purged) == 0 {
		return
	}
	if err := h.assignments.forget(purged); err != nil { // a repeated removal is harmless
		h.log.Warn("save the list of copy directories", "error", err)
	}
}

// leftBehind returns the directories that may be of a deleted app: no copy on this host is of their app.
func (h *housekeeper) leftBehind() kept {
	held := h.assignments.stored()
	left := maps.Clone(held.Kept)
	here := map[string]uint64{} // when each app was declared; 0: not known
	for _, c := range h.copies.Reports() {
		here[c.ID.App] = 0
	}
	for _, a := range held.Assignments {
		here[a.Placement.App] = a.Created
		delete(left, a.Placement.Key())
	}
	maps.DeleteFunc(left, func(key topology.CopyKey, _ uint64) bool {
		created, ok := here[key.App]
		return ok && !left.stale(key, created)
	})
	return left
}

// deletedBefore asks the leader for the index before which all apps of a name are deleted. It
// returns 0 without an answer.
func (h *housekeeper) deletedBefore(ctx context.Context, app string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, mesh.LeaderTimeout)
	defer cancel()
	var st topology.AppStatus
	err := h.links.Client(h.self.Addr()).Get(ctx, "/v1/status", url.Values{"app": {app}}, &st)
	if err != nil && api.CodeOf(err) == api.CodeNotFound {
		return math.MaxUint64
	}
	return st.Created
}

// rejoinHint returns why this host has not joined gossip, empty if it has.
func rejoinHint(p *gossip.Pool) string {
	if joined, err := p.JoinState(); !joined && err != nil {
		return err.Error()
	}
	return ""
}
