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
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// housekeepingEvery is how often the host looks for files of deleted apps.
const housekeepingEvery = 30 * time.Second

// housekeeper periodically removes the files of deleted apps. It also refreshes host warnings, such as the one about an
// expiring CA.
type housekeeper struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	warnings    *mesh.HostWarnings
	assignments *assignmentStore
	copies      *copies.Manager
	data        *volumes.Manager
	guard       *clones.CloneDetector
	log         *slog.Logger
}

// run removes the files of deleted apps until ctx ends. An app's files survive its moves and new versions, and are
// removed only when the leader confirms the deletion.
func (h *housekeeper) run(ctx context.Context) error {
	logged := ""
	for sleep.For(ctx, housekeepingEvery) {
		if hint := gossipJoinFailure(h.pool); hint != logged {
			logged = hint
			if hint != "" {
				h.log.Warn("this host sees no other of its mesh", "why", hint)
			}
		}
		h.guard.ExpireCloneWarning()
		h.warnings.Set(troubles.HostCertificate, "certificate", caExpiryWarning(h.self.Identity, h.self.Identity.ExpiryCheckTime()))
		h.clearRetiredDirs(ctx)
		h.purgeDeletedApps(ctx)
	}
	return nil
}

// caExpiryWarningPeriod is how far in advance a host warns that the mesh's CA will expire.
const caExpiryWarningPeriod = 90 * 24 * time.Hour

// caExpiryWarning returns a warning if the mesh's CA expires within caExpiryWarningPeriod, and "" otherwise. The host's own
// certificate needs no warning, because it is renewed.
func caExpiryWarning(id *trust.Identity, now time.Time) string {
	expired, ok := errors.AsType[*trust.ExpiredError](id.CheckAuthority(now.Add(caExpiryWarningPeriod)))
	if !ok {
		return ""
	}
	return fmt.Sprintf("the certificate of %s ends on %s: %s", expired.Whose, expired.Ended.UTC().Format(time.DateOnly), expired.Remedy)
}

// purgeDeletedApps makes one pass over the files of deleted apps.
func (h *housekeeper) purgeDeletedApps(ctx context.Context) {
	ended, purged := map[string]uint64{}, appCreationIndexByCopy{}
	for key, created := range h.unusedDirs() {
		if _, asked := ended[key.App]; !asked {
			ended[key.App] = h.fetchAppCreationIndex(ctx, key.App)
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
	if err := h.assignments.forgetCopyDirs(purged); err != nil { // harmless: the directories are just removed again later
		h.log.Warn("save the list of copy directories", "error", err)
	}
}

// unusedDirs returns the copy directories that may belong to a deleted app, because no copy of that app is on this host.
func (h *housekeeper) unusedDirs() appCreationIndexByCopy {
	stored := h.assignments.stored()
	unused := maps.Clone(stored.Kept)
	localApps := map[string]uint64{} // Raft index at which each app on this host was declared; 0 if unknown
	for _, c := range h.copies.Reports() {
		localApps[c.ID.App] = 0
	}
	for _, a := range stored.Assignments {
		localApps[a.Placement.App] = a.Created
		delete(unused, a.Placement.Key())
	}

	maps.DeleteFunc(unused, func(key topology.CopyKey, _ uint64) bool {
		created, ok := localApps[key.App]
		return ok && !unused.isFromDeletedApp(key, created)
	})
	return unused
}

// fetchAppCreationIndex asks the leader for the Raft index at which the current app of this name was declared. Any app of that
// name with a lower index has been deleted. The result is MaxUint64 if the app does not exist, and 0 if the leader does not
// answer.
func (h *housekeeper) fetchAppCreationIndex(ctx context.Context, app string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, mesh.LeaderTimeout)
	defer cancel()
	var st topology.AppStatus
	err := h.connections.Client(h.self.Addr()).Get(ctx, "/v1/status", url.Values{"app": {app}}, &st)
	if err != nil && api.CodeOf(err) == api.CodeNotFound {
		return math.MaxUint64
	}
	return st.Created
}

// gossipJoinFailure returns why this host has not joined gossip, empty if it has.
func gossipJoinFailure(p *gossip.Pool) string {
	if joined, err := p.JoinState(); !joined && err != nil {
		return err.Error()
	}
	return ""
}
