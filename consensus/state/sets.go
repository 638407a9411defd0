package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MayPruneApp reports whether an existing app in the given set is subject to the command's pruning. Such an app is deleted unless
// the command declares it.
func (p PutIntents) MayPruneApp(appProject, app string) bool {
	return p.Prune && p.Set != "" && appProject == p.Set && !slices.Contains(p.Keep, app)
}

// ownerOfShared returns the project that becomes the owner of the command's host blocks, backup targets and ingress, or "".
func (p PutIntents) ownerOfShared() string {
	if p.Shared {
		return ""
	}
	return p.Set
}

// RepeatedSharedDeclarations returns the keys of the host blocks, the backup targets and the ingress that the mesh has
// already, unchanged. A command with PutIntents.Shared leaves them as they are.
func RepeatedSharedDeclarations(s *State, applied intent.Intents) []string {
	keys := RepeatedHostBlocks(s, applied)
	for _, spec := range applied.BackupTargets {
		if t, ok := s.BackupTarget(spec.Name); ok && sameEncoding(t.Spec, spec) {
			keys = append(keys, BackupTargetKey(spec.Name))
		}
	}
	if applied.Ingress != nil && s.ingress != nil && sameEncoding(s.ingress.Spec, *applied.Ingress) {
		keys = append(keys, KeyOf(intent.ChangeIngress, intent.IngressName))
	}
	return keys
}

// CheckNoOwnershipConflict stops a project from overwriting declarations that belong to another project. It runs before the command
// enters the Raft log. The state machine cannot enforce this, because it must still replay logs of older releases, which
// allowed it. shared is as in PutIntents.
func (s *State) CheckNoOwnershipConflict(project string, intents intent.Intents, shared bool) *topology.Rejected {
	same := RepeatedHostBlocks(s, intents)
	if shared {
		same = RepeatedSharedDeclarations(s, intents)
	}
	for _, key := range KeysOf(intents) {
		if owner, _ := s.SetOf(key); project != "" && owner != "" && owner != project && !slices.Contains(same, key) {
			return OwnershipConflict(project, owner, key)
		}
	}
	return nil
}

// OwnershipConflict builds the error for a project that tries to apply a declaration owned by another project.
func OwnershipConflict(applyingProject, owningProject, key string) *topology.Rejected {
	if name, ok := strings.CutPrefix(key, intent.ChangeHost+"/"); ok {
		return reject(topology.RejectConflict, "apply project %s: project %s declares host %q differently; "+
			"change the block there, or say --take to replace it and move it to %[1]s", Clip(applyingProject), owningProject, name)
	}
	subject := "app " + key
	if kind, name, ok := strings.Cut(key, "/"); ok {
		subject = kind + " " + name
	}
	return reject(topology.RejectConflict, "apply project %s: %s belongs to project %s; give it another name, or say --take to replace it and move it to %[1]s",
		Clip(applyingProject), subject, owningProject)
}

// checkServiceNamesUnique refuses an apply after which two apps of a set would have the same service name.
func checkServiceNamesUnique(s *State, put PutIntents) *topology.Rejected {
	type name struct{ set, service string }
	declared := map[string]bool{}
	for _, spec := range put.Intents.Apps {
		declared[spec.Name] = true
	}
	apps := map[name]string{}
	for e := range radix.Values(s.apps) {
		if !declared[e.Spec.Name] && !put.MayPruneApp(e.Set, e.Spec.Name) {
			apps[name{e.Set, cmp.Or(e.Spec.Service, e.Spec.Name)}] = e.Spec.Name
		}
	}

	for _, spec := range put.Intents.Apps {
		set, _ := s.SetOf(spec.Name)
		key := name{cmp.Or(put.Set, set), cmp.Or(spec.Service, spec.Name)}
		if other, taken := apps[key]; taken {
			return reject(topology.RejectInvalid, "apply app %s: app %s of the same project has the service name %q too; "+
				"change one of the names, or apply the app in another project", spec.Name, other, key.service)
		}
		apps[key] = spec.Name
	}
	return nil
}

// stopUntilDataCopied keeps the given apps stopped so that a client can upload their initial volume data. It also removes
// their placements. The planner then places them again with the new spec, which makes the hosts create the volumes.
func (ed *appEditor) stopUntilDataCopied(apps []string) {
	for _, name := range apps {
		e, _ := ed.state.apps.Get([]byte(name))
		next := e.App
		next.Stopped, next.StoppedCopies, next.AwaitsData, next.Modified = true, nil, true, ed.tx.index
		next.recordJobStopped()
		ed.tx.setApp(next)
		ed.unplaceAll(name)
	}
}

// unplaceAll removes all placements of an app. The mesh still remembers which hosts have the app's data.
func (ed *appEditor) unplaceAll(app string) {
	for _, p := range collectPlacements(entriesOfAppOrHost(ed.state.copies, app)) {
		ed.tx.unplace(p.Key())
	}
}
