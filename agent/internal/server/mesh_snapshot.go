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
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
	"github.com/ganglion-mesh/ganglion/internal/trust"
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

func (ma *meshAPI) snapshot(ctx context.Context) (topology.Backup, error) {
	state, obs, err := ma.view.observedState(ctx)
	if err != nil {
		return topology.Backup{}, err
	}
	return topology.Backup{State: state.WithoutSecrets(), Seen: obs, Voters: ma.view.voterNames(), Saved: time.Now(), By: ma.host.Version().Version}, nil
}

// Snapshot returns the mesh's snapshot with its keys, while this host leads.
func (s *Server) Snapshot(ctx context.Context) (topology.Backup, error) {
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
	return api.Keys{Keys: keys}, nil
}

func (ma *meshAPI) readKeys(ctx context.Context) (topology.Trust, error) {
	node := ma.raft.Node()
	if node == nil || !mesh.InQuorum(node.Status()) {
		return topology.Trust{}, api.Errorf(api.CodeRejected, "read the keys of mesh %s: host %s is no voter and has none; ask on a voter (ganglion peers)",
			ma.self.MeshName(), ma.self.Name)
	}
	state := ma.router.KnownState()
	keys := state.Trust()
	if len(keys.CAKey) == 0 {
		return topology.Trust{}, api.Errorf(api.CodeNoLeader, "read the keys of mesh %s: host %s has not caught up with the leader yet",
			ma.self.MeshName(), ma.self.Name)
	}

	needed := topology.SecretsOf(state).Keys()
	if err := ma.secrets.vault.Fetch(ctx, needed); err != nil && !secrets.IsLost(err) {
		return topology.Trust{}, api.Errorf(api.CodeNoLeader, "read the keys of mesh %s: %v; try again, or ask on another voter", ma.self.MeshName(), err)
	}
	keys.SecretKeys = ma.secrets.vault.AllKeys()
	return keys, nil
}

// postRestore restores the declarations of a backup, or previews the changes.
func (ma *meshAPI) postRestore(r *http.Request, body []byte) (any, error) {
	var req api.RestoreRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if err := checkSnapshotIntents(req.Restore); err != nil {
		return nil, err
	}

	state, obs, err := ma.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	for _, t := range req.Restore.BackupTargets {
		if err := checkMeshBackupAccess(r, state, []intent.BackupTarget{t.Spec}); err != nil {
			return nil, err
		}
	}

	if req.NewMesh {
		req.Restore = req.Restore.AdaptedToMesh(state)
	}
	resp := api.ApplyResponse{Revision: state.Revision(), Versions: map[string]string{}}
	if req.Restore, resp.LostSecrets, err = ma.secrets.restoreSecrets(r, state, req); err != nil {
		return nil, err
	}
	cmd := topology.Command{Restore: new(req.Restore.WithoutObsoletePlacements(state, obs))}

	resp.Changes = append([]intent.Change{}, topology.RestoreChanges(state, req.Restore)...)
	if err := cmp.Or(checkHostSettingsAccess(r, resp.Changes), checkRepairConsentAccess(r, state, rulesOfSnapshot(req.Restore))); err != nil {
		return nil, err
	}
	resp.Data = ma.view.dataOfRemovedApps(state, resp.Changes)
	for _, a := range req.Restore.Apps {
		resp.Versions[a.Spec.Name] = a.Version
		present, _ := state.App(a.Spec.Name)
		resp.Parted = append(resp.Parted, planner.VolumesDetachedBySpec(present, a.Spec)...)
	}

	if req.Check {
		if _, res := state.Apply(state.Revision()+1, cmd); res.Err != nil {
			return nil, mesh.Rejection(res.Err)
		}
		return resp, nil
	}

	cmd.Restore.Differs = topology.ChangedFieldPaths(resp.Changes)
	res, err := ma.commitRestore(r, state, *cmd.Restore)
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
func (ma *meshAPI) commitRestore(r *http.Request, state *topology.State, restore topology.Restore) (topology.Result, error) {
	commands := state.RestoreCommands(restore, rand.Text())
	parts, last := commands[:len(commands)-1], commands[len(commands)-1]
	if last.RequestID = r.Header.Get(api.HeaderRequest); state.HasAccepted(last.RequestID) {
		parts = nil // the last command only fetches the first result
	}

	for _, part := range parts {
		_, err := commitWithin(r, ma.raft, part, restoreEntryTimeout)
		if errors.Is(err, consensus.ErrUnknownOutcome) {
			return topology.Result{}, api.Errorf(api.CodeNoLeader, "restore: the leader changed or lost its quorum meanwhile; nothing was changed; try again")
		} else if err != nil {
			return topology.Result{}, err
		}
	}
	return commitWithin(r, ma.raft, last, restoreEntryTimeout)
}

// checkSnapshotIntents refuses a snapshot with intents that this release would not apply.
func checkSnapshotIntents(c topology.Restore) error {
	var in intent.Intents
	for _, a := range c.Apps {
		in.Apps = append(in.Apps, a.Spec)
	}
	for _, b := range c.HostBlocks {
		in.Hosts = append(in.Hosts, b.Spec)
	}
	if err := api.CheckStored(in.Apps, in.Hosts); err != nil {
		return api.Errorf(api.CodeOf(err), "restore: the snapshot has intents that this version refuses: %s", strings.TrimSpace(err.Error()))
	}
	return nil
}

// rulesOfSnapshot returns the reflexes and senses that a restore would put into force, and the apps for their reflexes.
func rulesOfSnapshot(restore topology.Restore) (in intent.Intents) {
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
