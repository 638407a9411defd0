package pairs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

// prove runs backup verify.
func (h *history) prove(app string) error {
	return h.do(request{
		line: "backup verify " + app, route: appRoute(app, "verify"), body: struct{}{},
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.VerifyBackup(ctx, app)) },
		poll: func(answer []byte, call httpFunc) (bool, error) {
			revisions := decoded[api.VerifyResponse](answer).Revisions
			return pollBackups(call, app, func(copy string, b topology.BackupStatus) (bool, string) {
				return b.Proof.Number < revisions[copy], b.Proof.Why
			})
		},
	}).err
}

// proveAndSupersede proves a backup, makes a later one, and lets keep remove what it may.
func (h *history) proveAndSupersede(on subject) {
	h.backUp(on.app(), time.Minute)
	h.prove(on.app())
	h.wait(2 * mirrorEvery)
	h.backUp(on.app(), time.Minute)
	h.checkTarget()
}

// provedBackups returns the backups that the mesh names as the last ones to have passed their proofs.
func (h *history) provedBackups(all []restic.Snapshot) (proved []restic.Snapshot) {
	if h.status() != nil {
		return nil
	}
	for _, st := range h.seen {
		for _, d := range st.Data {
			if d.Backup == nil || d.Backup.Proof.Snapshot == "" {
				continue
			}
			if i := slices.IndexFunc(all, func(s restic.Snapshot) bool { return strings.HasPrefix(s.ID, d.Backup.Proof.Snapshot) }); i >= 0 {
				proved = append(proved, all[i])
			}
		}
	}
	return proved
}
