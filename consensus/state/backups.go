package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// MaxBackupTargets limits the backup targets of a mesh.
const MaxBackupTargets = 32

// BackupTarget is a declared backup target as stored, with the outcomes of the leader's recurring tasks on it.
type BackupTarget struct {
	Spec     intent.BackupTarget `json:"spec"`
	Set      string              `json:"set,omitempty"`
	Modified uint64              `json:"modified"` // index of the last change of Spec or Set
	Check    Chore               `json:"check,omitzero"`
	Mesh     Chore               `json:"mesh,omitzero"` // outcomes of backing up the mesh's own snapshot; zero if Spec.Mesh is not set
	// RepositoryID is restic's id of the repository. The leader records it when it opens the repository, from mesh level
	// LineageLevel on.
	RepositoryID string `json:"repository_id,omitempty"`
	// Existed stops a lost repository from being silently recreated when its id is unknown. It is set by a mesh restore, if
	// the snapshot shows that the repository once worked but has no RepositoryID.
	Existed bool `json:"existed,omitempty"`
}

// Chore records the outcomes of one recurring task on a backup target. Times are Unix seconds by a leader's clock.
type Chore struct {
	Since int64  `json:"since,omitempty"` // when the task was first configured for this repository
	Done  int64  `json:"done,omitempty"`  // when the last successful run finished
	Count int    `json:"count,omitempty"` // number of successful attempts
	Tried int64  `json:"tried,omitempty"` // the end of the last attempt
	Why   string `json:"why,omitempty"`   // why the last attempt failed
	// Failures counts the failed attempts since the last success, or since the last change of the
	// target or its secrets.
	Failures int `json:"failures,omitempty"`
	// Saved is a digest of the declarations and secrets in the last backup of the mesh.
	Saved string `json:"saved,omitempty"`
}

// Chore returns the run history and the schedule of one maintenance task. It returns false if that task is not configured
// for this backup target.
func (t BackupTarget) Chore(kind topology.ChoreKind) (_ Chore, schedule string, ok bool) {
	switch {
	case kind == topology.ChoreCheck:
		return t.Check, t.Spec.Check, true
	case kind == topology.ChoreMesh && t.Spec.Mesh != nil:
		return t.Mesh, t.Spec.Mesh.Schedule, true
	}
	return Chore{}, "", false
}

// awaitsRepositoryInit reports whether backups must wait for the leader to initialise the repository. They wait until the
// leader has tried the current location and credentials once. In meshes below LineageLevel, backups to a local
// directory do not wait, because hosts initialise it themselves under a lock.
func (t BackupTarget) awaitsRepositoryInit(meshLevel uint) bool {
	return (!spec.IsLocalTarget(t.Spec) || meshLevel >= LineageLevel) && t.RepositoryID == "" && t.Check.Done == 0 && t.Check.Failures == 0
}

// DeleteTarget removes a target that no app uses. The repository stays as it is.
type DeleteTarget struct {
	Name string `json:"name"`
}

// RecordChore is the command that stores the result of a maintenance task on a backup repository. It is rejected if the
// backup target has since been pointed at another location.
type RecordChore struct {
	Target     string             `json:"target"`
	Repository string             `json:"repository"`
	Kind       topology.ChoreKind `json:"kind"`
	At         int64              `json:"at"`              // Unix seconds
	Why        string             `json:"why,omitempty"`   // why the task failed; empty if it succeeded
	Saved      string             `json:"saved,omitempty"` // digest of the declarations and secrets in a backup of the mesh
}

// SetBackupRepositoryID is the command that stores restic's id for a backup repository. The Repository field is the location from
// which the id was read. The command is rejected if the backup target now points elsewhere.
type SetBackupRepositoryID struct {
	Target     string `json:"target"`
	Repository string `json:"repository"`
	ID         string `json:"id"`
}

// TargetOrder holds the settings and secrets that a host needs to use a backup target.
type TargetOrder struct {
	Spec    intent.BackupTarget `json:"spec"`
	Secrets []SecretRef         `json:"secrets"` // current values of the target's secrets, sorted by name
	// Opening is set while the leader is to initialise the repository. Backups wait for that, because
	// two hosts that initialise remote storage at once damage the repository.
	Opening bool `json:"opening,omitempty"`
	// Opened is set if the repository is known to have existed. No host may then initialise it again.
	Opened       bool   `json:"opened,omitempty"`
	RepositoryID string `json:"repository_id,omitempty"` // restic's id of the repository; empty if none is recorded
}

// BackupTargetKey returns the key that identifies a backup target in the map PutIntents.Expect.
func BackupTargetKey(name string) string { return KeyOf(intent.ChangeBackupTarget, name) }

// BackupTargets returns all backup targets sorted by name, or nil if there are none.
func (s *State) BackupTargets() (list []BackupTarget) {
	for t := range radix.Values(s.targets) {
		list = append(list, *t)
	}
	return list
}

// BackupTarget returns a backup target by its name.
func (s *State) BackupTarget(name string) (BackupTarget, bool) { return lookupValue(s.targets, name) }

// BackupTargetSettings returns the settings and secrets of a backup target, for the leader's own use.
func BackupTargetSettings(s *State, name string) (TargetOrder, bool) {
	return s.backupTargetSettings(name)
}

func (s *State) backupTargetSettings(name string) (TargetOrder, bool) {
	t, ok := s.BackupTarget(name)
	o := TargetOrder{Spec: t.Spec, Opening: t.awaitsRepositoryInit(s.level), RepositoryID: t.RepositoryID}
	o.Opened = t.RepositoryID != "" || t.Existed || t.Check.Done != 0 || t.Mesh.Done != 0
	for _, secret := range spec.SecretsOfTarget(t.Spec) {
		x, _ := s.secrets.Get(secret)
		v, _ := x.Value(x.Current)
		o.Secrets = append(o.Secrets, SecretRef{secret, v.Version, v.ID})
	}
	return o, ok
}

// TargetsUsing returns the names of the backup targets that use a secret.
func TargetsUsing(s *State, secret string) (names []string) {
	for t := range radix.Values(s.targets) {
		if slices.Contains(spec.SecretsOfTarget(t.Spec), secret) {
			names = append(names, t.Spec.Name)
		}
	}
	return names
}

// UnknownBackupTarget rejects a request that names no target of the mesh.
func UnknownBackupTarget(verb, name string) *topology.Rejected {
	return reject(topology.RejectUnknown, "%s backup target %q: there is no such target (ganglion backup list)", verb, Clip(name))
}

// backupTargetEditor stores and removes backup targets.
type backupTargetEditor struct {
	state *State
	tx    *txn
}

// storeTargets stores the backup targets of a PutIntents command. With c.Prune it also deletes the targets of c.Set that the
// command does not name. The apps of c must be stored already.
func (ed *backupTargetEditor) storeTargets(c PutIntents) *topology.Rejected {
	seenNames := map[string]bool{}
	for _, spec := range c.Intents.BackupTargets {
		if r := ed.putTarget(spec, c.ownerOfShared(), seenNames); r != nil {
			return r
		}
		if r := checkPasswordNotGenerated(ed.state, spec); r != nil {
			return r
		}
	}

	for _, t := range ed.state.BackupTargets() {
		if c.Prune && t.Set == c.Set && !seenNames[t.Spec.Name] {
			if r := ed.delete(DeleteTarget{t.Spec.Name}); r != nil {
				return r
			}
		}
	}

	for _, spec := range c.Intents.Apps {
		if b, ok := spec.Backup(); ok {
			if _, ok := ed.state.BackupTarget(b.To); !ok {
				return reject(topology.RejectUnknown, "apply app %s: there is no backup target %q; declare backup_target %[2]q {...}", spec.Name, b.To)
			}
		}
	}
	return ed.checkCount()
}

func (ed *backupTargetEditor) checkCount() *topology.Rejected {
	if n := ed.state.targets.Len(); n > MaxBackupTargets {
		return reject(topology.RejectLimit, "declare backup targets: the mesh would have %d, the limit is %d", n, MaxBackupTargets)
	}
	return nil
}

// checkPasswordNotGenerated rejects a generated secret as a target's password. No user can read such a password, so the
// backups would be lost with the mesh.
func checkPasswordNotGenerated(s *State, spec intent.BackupTarget) *topology.Rejected {
	x, _ := s.secrets.Get(spec.Password)
	if v, _ := x.Value(x.Current); v.Generated {
		return reject(topology.RejectConflict, "backup target %s cannot have a generated value as its password: nobody can read it, "+
			"so the backups would be lost with the mesh; run ganglion secret set %s with a password that you also keep elsewhere", spec.Name, spec.Password)
	}
	return nil
}

// putTarget creates or updates one backup target; an unchanged target is a no-op. The seenNames map collects the names
// within one command, so that duplicates are rejected.
func (ed *backupTargetEditor) putTarget(app intent.BackupTarget, setName string, seenNames map[string]bool) *topology.Rejected {
	if err := syntax.CheckName(app.Name); err != nil {
		return reject(topology.RejectInvalid, "declare backup target: %v", err)
	}
	if seenNames[app.Name] {
		return reject(topology.RejectInvalid, "declare backup target %s: it is declared twice", app.Name)
	}
	seenNames[app.Name] = true
	for _, name := range spec.SecretsOfTarget(app) {
		if _, ok := ed.state.secrets.Get(name); !ok {
			return reject(topology.RejectUnknown, "declare backup target %s: there is no secret %q; run ganglion secret set %[2]s", app.Name, Clip(name))
		}
	}

	old, existed := ed.state.BackupTarget(app.Name)
	next := old
	if setName != "" {
		next.Set = setName
	}
	same := existed && sameEncoding(old.Spec, app)
	if same && next.Set == old.Set {
		return nil
	}

	next.Spec, next.Modified = app, ed.tx.index
	fresh, moved := Chore{Since: ed.tx.proposedAtMS / 1000}, !existed || old.Spec.Repository != app.Repository
	if moved {
		next.Check, next.RepositoryID, next.Existed = fresh, "", false
	}
	if app.Mesh == nil {
		next.Mesh = Chore{}
	} else if moved || old.Spec.Mesh == nil {
		next.Mesh = fresh
	}
	if !same { // hosts need no update if the target only moved to another set of declarations
		next.Check.Failures, next.Mesh.Failures = 0, 0
		ed.tx.markAllHostsChanged()
	}
	ed.save(next)
	return nil
}

func (ed *backupTargetEditor) save(t BackupTarget) {
	ed.state.targets, ed.tx.changed = insert(ed.state.targets, t.Spec.Name, &t), true
}

func (ed *backupTargetEditor) delete(c DeleteTarget) *topology.Rejected {
	if _, ok := ed.state.BackupTarget(c.Name); !ok {
		return UnknownBackupTarget("delete", c.Name)
	}
	var apps []string
	for e := range radix.Values(ed.state.apps) {
		if b, ok := e.Spec.Backup(); ok && b.To == c.Name {
			apps = append(apps, e.Spec.Name)
		}
	}
	if len(apps) > 0 {
		return reject(topology.RejectConflict, "delete backup target %s: it is used by %s; change or remove the backup of each app first",
			c.Name, Clip(strings.Join(apps, ", ")))
	}
	ed.drop(c.Name)
	return nil
}

func (ed *backupTargetEditor) drop(name string) {
	ed.state.targets = remove(ed.state.targets, name)
	ed.tx.markAllHostsChanged()
}

// handleSecretChange resets the failure counts of the targets that use a changed secret, and updates all hosts.
func (ed *backupTargetEditor) handleSecretChange(secret string) {
	for _, name := range TargetsUsing(ed.state, secret) {
		t, _ := ed.state.BackupTarget(name)
		t.Check.Failures, t.Mesh.Failures = 0, 0
		ed.save(t)
		ed.tx.markAllHostsChanged()
	}
}

// rejectGeneratedPassword rejects an auto-generated value if the secret is a backup repository's password. Users cannot read
// generated values, so they could not open the backups after losing the mesh.
func (ed *backupTargetEditor) rejectGeneratedPassword(secret string) *topology.Rejected {
	for t := range radix.Values(ed.state.targets) {
		if t.Spec.Password == secret {
			return checkPasswordNotGenerated(ed.state, t.Spec)
		}
	}
	return nil
}

func (ed *backupTargetEditor) recordTaskOutcome(c RecordChore) *topology.Rejected {
	t, ok := ed.state.BackupTarget(c.Target)
	chore, _, has := t.Chore(c.Kind)
	if !ok || !has || t.Spec.Repository != c.Repository {
		return reject(topology.RejectConflict, "record the outcome for backup target %s: the target has changed meanwhile", Clip(c.Target))
	}

	chore.Tried, chore.Why, chore.Failures = c.At, Clip(c.Why), chore.Failures+1
	if c.Why == "" {
		chore.Done, chore.Count, chore.Failures, chore.Saved = c.At, chore.Count+1, 0, Clip(c.Saved)
	}
	if c.Kind == topology.ChoreMesh {
		t.Mesh = chore
	} else {
		if t.awaitsRepositoryInit(ed.state.level) {
			ed.tx.markAllHostsChanged()
		}
		t.Check = chore
	}
	ed.save(t)
	return nil
}

func (ed *backupTargetEditor) recordRepository(c SetBackupRepositoryID) *topology.Rejected {
	t, ok := ed.state.BackupTarget(c.Target)
	if !ok || t.Spec.Repository != c.Repository {
		return reject(topology.RejectConflict, "record the repository of backup target %s: the target has changed meanwhile", Clip(c.Target))
	}
	if t.RepositoryID != "" && t.RepositoryID != c.ID && t.Spec.Mesh != nil { // the new repository has no backup of the mesh yet
		t.Mesh = Chore{Since: ed.tx.proposedAtMS / 1000}
	}
	t.RepositoryID = c.ID
	ed.save(t)
	ed.tx.markAllHostsChanged()
	return nil
}

// restore replaces the backup targets with those of a snapshot. If a target's location is unchanged, its current repository
// id and maintenance history are kept, since they are more recent than the snapshot's.
func (ed *backupTargetEditor) restore(saved []BackupTarget) *topology.Rejected {
	seenNames := map[string]bool{}
	for _, t := range saved {
		if r := ed.putTarget(t.Spec, t.Set, seenNames); r != nil {
			return r
		}
		if current, _ := ed.state.BackupTarget(t.Spec.Name); current.RepositoryID == "" && ed.state.level >= LineageLevel {
			current.RepositoryID = t.RepositoryID
			current.Existed = t.RepositoryID == "" && (current.Existed || t.Existed || t.Check.Done != 0)
			ed.save(current)
		}
	}

	for _, t := range ed.state.BackupTargets() {
		if !seenNames[t.Spec.Name] {
			ed.drop(t.Spec.Name)
		}
	}
	return ed.checkCount()
}

// checkBackupTargets verifies the invariants of backup targets.
func (ss stateSnapshot) checkBackupTargets(s *State) error {
	if s.targets.Len() != len(ss.BackupTargets) {
		return errors.New("two backup targets have the same name")
	}
	for _, t := range ss.BackupTargets {
		if err := syntax.CheckName(t.Spec.Name); err != nil {
			return fmt.Errorf("backup target: %w", err)
		}
	}
	return nil
}
