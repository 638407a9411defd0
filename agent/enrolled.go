package agent

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// loadAdmittedIdentity returns the identity on this host's disk, or nil if there is none. Without an identity, it removes the
// remains of an interrupted leave, init or join: a Raft log must never run under the identity of another mesh.
func (a *Agent) loadAdmittedIdentity() (*admittedIdentity, error) {
	id, err := a.storedIdentity()
	if errors.Is(err, os.ErrNotExist) && !a.store.hasOrphanedMeshData() {
		return nil, cmp.Or(a.store.removeMeshFiles(), a.loadDeparture())
	}
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, durable.ErrDamaged) {
		return nil, fmt.Errorf("%w; restore it from a backup, or enrol this host anew: "+
			"run `ganglion remove %s --force` on another host, `rm -r %s %s %s` here, start the agent, and run `ganglion join`",
			err, a.lastKnownName(), a.store.path(dirIdentity), a.store.path(dirRaft), a.store.path(fileAssignments))
	}

	if err == nil {
		// A member keeps its name when its hostname changes. It also keeps it if a crash has interrupted a rename.
		if enrolled := id.Peer().Host; a.cfg.nameIsHostname || enrolled == a.configuredName {
			a.cfg.Name = enrolled
		}
		err = a.checkIdentityName(id)
	}
	if err != nil {
		return nil, err
	}

	a.meshName = id.Credentials().MeshName
	if a.clone, err = a.loadCloneRecord(id); err != nil || a.clone != nil {
		return nil, err
	}
	a.claim.taken = true
	founding, err := a.loadFoundingCommands(id)
	return &admittedIdentity{id: id, founding: founding}, err
}

// lastKnownName returns the name under which the mesh knows a host that has lost its identity. Its hostname may have changed
// since it enrolled.
func (a *Agent) lastKnownName() string {
	var stored storedAssignments
	_ = durable.Read(a.store.path(fileAssignments), fileFormat, &stored) // without them, the hostname is the best guess
	return cmp.Or(stored.Host, a.cfg.Name)
}

// storedIdentity reads the identity of this host. It restores a damaged or missing file from the backup copy.
func (a *Agent) storedIdentity() (*trust.Identity, error) {
	dir := a.store.path(dirIdentity)
	id, err := trust.LoadIdentity(dir)
	if err == nil {
		if copyErr := trust.CopyIdentity(dir, id); copyErr != nil { // writing the backup of the identity can fail, as on a full disk
			a.cfg.Logger.Warn("the identity of this host has no copy", "error", copyErr)
		}
		return id, os.RemoveAll(a.store.path(dirLeft)) // delete any identity left over from an earlier mesh
	}

	if !errors.Is(err, os.ErrNotExist) && !errors.Is(err, durable.ErrDamaged) {
		return nil, err
	}
	id, restoreErr := trust.RestoreIdentity(dir)
	if restoreErr != nil {
		return nil, err
	}
	a.cfg.Logger.Error("the identity of this host was restored from its copy", "error", err)
	return id, nil
}

// checkIdentityName refuses an identity that does not have the configured name: the mesh would not
// recognise the host.
func (a *Agent) checkIdentityName(id *trust.Identity) error {
	if host := id.Peer().Host; host != a.cfg.Name {
		return fmt.Errorf("load identity: this host is enrolled as %s, but name is %s; set name back or remove it; to rename the host, run ganglion leave first",
			host, a.cfg.Name)
	}
	return nil
}

// loadFoundingCommands reads the file with the initial Raft commands of a new mesh, which its first host must commit. If
// this host already has assignments, those commands have been committed, so a damaged file is set aside without an error.
func (a *Agent) loadFoundingCommands(id *trust.Identity) (cmds []state.Command, err error) {
	path := a.store.path(fileFounding)
	if err = durable.Read(path, fileFormat, &cmds); err == nil {
		err = enrolment.CheckBootstrapCommands(id, cmds)
	}

	if !errors.Is(err, durable.ErrDamaged) {
		return cmds, err
	}
	if _, statErr := os.Stat(a.store.path(fileAssignments)); statErr == nil {
		return nil, durable.QuarantineFile(path, err, a.cfg.Logger, "this mesh was founded before")
	}
	return nil, fmt.Errorf("%w; this mesh was not founded yet: run `rm -r %s %s %s`, start the agent, and run `ganglion init` again",
		err, a.store.path(dirIdentity), a.store.path(dirRaft), path)
}
