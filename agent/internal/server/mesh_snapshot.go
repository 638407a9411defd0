package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// getSnapshot returns a consistent snapshot of the state and the observations. It omits the mesh's keys, because the
// answer may pass through hosts that must not have them.
func (ma *meshAPI) getSnapshot(r *http.Request, _ []byte) (any, error) {
	b, err := ma.snapshot(r.Context())
	if err != nil {
		return nil, err
	}
	var file bytes.Buffer
	if err := b.Write(&file); err != nil {
		return nil, err
	}
	return api.Snapshot{Data: file.Bytes()}, nil
}

func (ma *meshAPI) snapshot(ctx context.Context) (state.Backup, error) {
	st, obs, err := ma.view.observedState(ctx)
	if err != nil {
		return state.Backup{}, err
	}
	return state.Backup{State: st.WithoutSecrets(), Seen: obs, Voters: ma.view.voterNames(), Saved: time.Now(), By: ma.host.Version().Version}, nil
}

// Snapshot returns the mesh's snapshot with its keys, while this host leads.
func (s *Server) Snapshot(ctx context.Context) (state.Backup, error) {
	b, err := s.mesh.snapshot(ctx)
	if err != nil {
		return b, err
	}
	keys, err := s.mesh.readKeys(ctx)
	if err == nil {
		b.State, err = b.State.WithKeys(keys)
	}
	return b, err
}

// getKeys returns the keys of the mesh from a voter's own state, to local root or an operator.
// The request is never forwarded, because another host could not verify the caller.
func (ma *meshAPI) getKeys(r *http.Request, _ []byte) (any, error) {
	c, err := callerOf(r)
	if err != nil {
		return nil, err
	}
	if !c.local && (c.peer.Role != trust.RoleOperator || c.via != "") {
		return nil, api.Errorf(api.CodeDenied, "read the keys of the mesh: only through the socket of a voter, or as an operator")
	}
	keys, err := ma.readKeys(r.Context())
	if err != nil {
		return nil, err
	}
	ma.log.Warn("the keys of the mesh were read for a snapshot", "local", c.local, "operator", c.peer.Host)
	return wire.Keys{Keys: keys}, nil
}

func (ma *meshAPI) readKeys(ctx context.Context) (state.Trust, error) {
	node := ma.raft.Node()
	if node == nil || !mesh.InQuorum(node.Status()) {
		return state.Trust{}, api.Errorf(api.CodeRejected, "read the keys of mesh %s: host %s is no voter and has none; ask on a voter (ganglion peers)",
			ma.self.MeshName(), ma.self.Name)
	}
	st := ma.router.KnownState()
	keys := st.Trust()
	if len(keys.CAKey) == 0 {
		return state.Trust{}, api.Errorf(api.CodeNoLeader, "read the keys of mesh %s: host %s has not caught up with the leader yet",
			ma.self.MeshName(), ma.self.Name)
	}

	needed := state.SecretsOf(st).Keys()
	if err := ma.secrets.vault.Fetch(ctx, needed); err != nil && !secrets.IsLost(err) {
		return state.Trust{}, api.Errorf(api.CodeNoLeader, "read the keys of mesh %s: %v; try again, or ask on another voter", ma.self.MeshName(), err)
	}
	keys.SecretKeys = ma.secrets.vault.AllKeys()
	return keys, nil
}

// postRestore restores the declarations of a backup, or previews the changes.
func (ma *meshAPI) postRestore(r *http.Request, body []byte) (any, error) {
	var req wire.RestoreRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if err := checkSnapshotIntents(req.Restore); err != nil {
		return nil, err
	}

	st, obs, err := ma.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	for _, t := range req.Restore.BackupTargets {
		if err := checkMeshBackupAccess(r, st, []intent.BackupTarget{t.Spec}); err != nil {
			return nil, err
		}
	}

	if req.NewMesh {
		req.Restore = req.Restore.AdaptedToMesh(st)
	}
	resp := api.ApplyResponse{Revision: st.Revision(), Versions: map[string]string{}}
	if req.Restore, resp.LostSecrets, err = ma.secrets.restoreSecrets(r, st, req); err != nil {
		return nil, err
	}
	cmd := state.Command{Restore: new(req.Restore.WithoutObsoletePlacements(st, obs))}

	resp.Changes = append([]intent.Change{}, state.RestoreChanges(st, req.Restore)...)
	if err := cmp.Or(checkHostSettingsAccess(r, resp.Changes), checkRepairConsentAccess(r, st, rulesOfSnapshot(req.Restore))); err != nil {
		return nil, err
	}
	resp.Data = ma.view.dataOfRemovedApps(st, resp.Changes)
	for _, a := range req.Restore.Apps {
		resp.Versions[a.Spec.Name] = a.Version
		present, _ := st.App(a.Spec.Name)
		resp.Parted = append(resp.Parted, planner.VolumesDetachedBySpec(present, a.Spec)...)
	}

	if req.Check {
		if _, res := st.Apply(st.Revision()+1, cmd); res.Err != nil {
			return nil, mesh.Rejection(res.Err)
		}
		return resp, nil
	}

	cmd.Restore.Differs = state.ChangedFieldPaths(resp.Changes)
	res, err := ma.commitRestore(r, st, *cmd.Restore)
	if err != nil {
		return nil, err
	}
	ma.log.Warn("the mesh was restored", "from_era", req.Restore.Era, "from_revision", req.Restore.Revision, "revision", res.Revision)
	resp.Revision = res.Revision
	return resp, nil
}

// restoreEntryTimeout limits the commit of one log entry of a restore. The last entry changes every app of the mesh.
const restoreEntryTimeout = 2 * time.Minute

// commitRestore commits a restore in as many log entries as it needs. A failure before the last entry changes nothing.
func (ma *meshAPI) commitRestore(r *http.Request, st *state.State, restore state.Restore) (state.Result, error) {
	commands := st.RestoreCommands(restore, rand.Text())
	parts, last := commands[:len(commands)-1], commands[len(commands)-1]
	if last.RequestID = r.Header.Get(wire.HeaderRequest); st.HasAccepted(last.RequestID) {
		parts = nil // the last command only fetches the first result
	}

	for _, part := range parts {
		_, err := commitWithin(r, ma.raft, part, restoreEntryTimeout)
		if errors.Is(err, consensus.ErrUnknownOutcome) {
			return state.Result{}, api.Errorf(api.CodeNoLeader, "restore: the leader changed or lost its quorum meanwhile; nothing was changed; try again")
		} else if err != nil {
			return state.Result{}, err
		}
	}
	return commitWithin(r, ma.raft, last, restoreEntryTimeout)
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
