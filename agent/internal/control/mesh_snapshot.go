package control

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// getSnapshot returns a consistent snapshot of the state and the observations. It omits the mesh's keys, because the
// answer may pass through hosts that must not have them.
func (ctl *Control) getSnapshot(ctx context.Context, tx *transaction, _ None) (api.Snapshot, error) {
	b, err := ctl.snapshot(ctx, tx)
	if err != nil {
		return api.Snapshot{}, err
	}
	var file bytes.Buffer
	if err := b.Write(&file); err != nil {
		return api.Snapshot{}, err
	}
	return api.Snapshot{Data: file.Bytes()}, nil
}

func (ctl *Control) snapshot(ctx context.Context, tx *transaction) (state.Backup, error) {
	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return state.Backup{}, err
	}
	obs = ctl.withHolds(tx, st, obs) // for plan --from
	return state.Backup{State: st.WithoutSecrets(), Seen: obs, Voters: ctl.voterNames(), Saved: time.Now(), By: ctl.cfg.Host.Version().Version}, nil
}

// Snapshot returns the mesh's snapshot with its keys, while this host leads. It is for the agent's own backups, and checks no rights.
func (ctl *Control) Snapshot(ctx context.Context) (state.Backup, error) {
	b, err := ctl.snapshot(ctx, ctl.begin(rights.Caller{Local: true}))
	if err != nil {
		return b, err
	}
	keys, err := ctl.readKeys(ctx)
	if err == nil {
		b.State, err = b.State.WithKeys(keys)
	}
	return b, err
}

// getMeshKeys returns the keys of the mesh from a voter's own state, to local root or an operator.
// The request is never forwarded, because another host could not verify the caller.
func (ctl *Control) getMeshKeys(ctx context.Context, tx *transaction, _ None) (wire.Keys, error) {
	keys, err := ctl.readKeys(ctx)
	if err != nil {
		return wire.Keys{}, err
	}
	ctl.log.Warn("the keys of the mesh were read for a snapshot", "local", tx.caller.Local, "operator", tx.caller.Peer.Host)
	return wire.Keys{Keys: keys}, nil
}

func (ctl *Control) readKeys(ctx context.Context) (state.Trust, error) {
	node := ctl.raft.Node()
	if node == nil || !mesh.InQuorum(node.Status()) {
		return state.Trust{}, api.Errorf(api.CodeRejected, "read the keys of mesh %s: host %s is no voter and has none; ask on a voter (ganglion peers)",
			ctl.self.MeshName(), ctl.self.Name)
	}
	st := ctl.router.KnownState()
	keys := st.Trust()
	if len(keys.CAKey) == 0 {
		return state.Trust{}, api.Errorf(api.CodeNoLeader, "read the keys of mesh %s: host %s has not caught up with the leader yet",
			ctl.self.MeshName(), ctl.self.Name)
	}

	needed := state.SecretsOf(st).Keys()
	if err := ctl.cfg.Vault.Fetch(ctx, needed); err != nil && !secrets.IsLost(err) {
		return state.Trust{}, api.Errorf(api.CodeNoLeader, "read the keys of mesh %s: %v; try again, or ask on another voter", ctl.self.MeshName(), err)
	}
	keys.SecretKeys = ctl.cfg.Vault.AllKeys()
	return keys, nil
}

// restore restores the declarations of a backup, or previews the changes.
func (ctl *Control) restore(ctx context.Context, tx *transaction, req wire.RestoreRequest) (api.ApplyResponse, error) {
	if err := checkSnapshotIntents(req.Restore); err != nil {
		return api.ApplyResponse{}, err
	}

	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	for _, t := range req.Restore.BackupTargets {
		if err := tx.caller.CheckMeshBackup(st, []intent.BackupTarget{t.Spec}); err != nil {
			return api.ApplyResponse{}, err
		}
	}

	if req.NewMesh {
		req.Restore = req.Restore.AdaptedToMesh(st)
	}
	resp := api.ApplyResponse{Revision: st.Revision(), Versions: map[string]string{}}
	if req.Restore, resp.LostSecrets, err = ctl.restoreSecrets(ctx, st, req); err != nil {
		return api.ApplyResponse{}, err
	}
	cmd := state.Command{Restore: new(req.Restore.WithoutObsoletePlacements(st, obs))}

	resp.Changes = append([]intent.Change{}, state.RestoreChanges(st, req.Restore)...)
	if err := cmp.Or(tx.caller.CheckHostBlocks(resp.Changes), tx.caller.CheckRepairConsent(st, rulesOfSnapshot(req.Restore))); err != nil {
		return api.ApplyResponse{}, err
	}
	resp.Data = ctl.dataOfRemovedApps(st, resp.Changes)
	for _, a := range req.Restore.Apps {
		resp.Versions[a.Spec.Name] = a.Version
		present, _ := st.App(a.Spec.Name)
		resp.Parted = append(resp.Parted, planner.VolumesDetachedBySpec(present, a.Spec)...)
	}

	if req.Check {
		if _, res := st.Apply(st.Revision()+1, cmd); res.Err != nil {
			return api.ApplyResponse{}, mesh.Rejection(res.Err)
		}
		return resp, nil
	}

	cmd.Restore.Differs = state.ChangedFieldPaths(resp.Changes)
	res, err := ctl.commitRestore(ctx, tx, st, *cmd.Restore)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	ctl.log.Warn("the mesh was restored", "from_era", req.Restore.Era, "from_revision", req.Restore.Revision, "revision", res.Revision)
	resp.Revision = res.Revision
	return resp, nil
}

// restoreEntryTimeout limits the commit of one log entry of a restore. The last entry changes every app of the mesh.
const restoreEntryTimeout = 2 * time.Minute

// commitRestore commits a restore in as many log entries as it needs. A failure before the last entry changes nothing.
func (ctl *Control) commitRestore(ctx context.Context, tx *transaction, st *state.State, restore state.Restore) (state.Result, error) {
	commands := st.RestoreCommands(restore, rand.Text())
	parts, last := commands[:len(commands)-1], commands[len(commands)-1]
	if st.HasAccepted(tx.caller.RequestID) {
		parts = nil // the last command only fetches the first result
	}

	for _, part := range parts {
		_, err := tx.commitWith(ctx, part, "", restoreEntryTimeout)
		if errors.Is(err, consensus.ErrUnknownOutcome) {
			return state.Result{}, api.Errorf(api.CodeNoLeader, "restore: the leader changed or lost its quorum meanwhile; nothing was changed; try again")
		} else if err != nil {
			return state.Result{}, err
		}
	}
	return tx.commitWith(ctx, last, tx.caller.RequestID, restoreEntryTimeout)
}

// checkSnapshotIntents refuses a snapshot with intents that this release would not apply.
func checkSnapshotIntents(c state.Restore) error {
	var in intent.Intents
	for _, a := range c.Apps {
		in.Apps = append(in.Apps, a.Spec)
	}
	for _, b := range c.HostBlocks {
		in.Hosts = append(in.Hosts, b.Spec)
	}
	if err := admit.CheckStored(in.Apps, in.Hosts); err != nil {
		return api.Errorf(api.CodeOf(err), "restore: the snapshot has intents that this version refuses: %s", strings.TrimSpace(err.Error()))
	}
	return nil
}

// rulesOfSnapshot returns the reflexes and senses that a restore would put into force, and the apps for their reflexes.
func rulesOfSnapshot(restore state.Restore) (in intent.Intents) {
	for _, a := range restore.Apps {
		in.Apps = append(in.Apps, a.Spec)
	}
	for _, r := range restore.Reflexes {
		in.Reflexes = append(in.Reflexes, r.Spec)
	}
	for _, s := range restore.Senses {
		in.Senses = append(in.Senses, s.Spec)
	}
	for _, stage := range restore.Stages {
		if stage.Former != nil { // hosts run the former version until the stage reaches them
			former := *stage.Former
			former.Name = stage.Rule
			in.Reflexes = append(in.Reflexes, former)
		}
	}
	return in
}
