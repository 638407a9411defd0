package rights

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// This file has the limits of tokens that concern backups. An operator who is limited to some apps can neither stop their
// backups nor erase earlier ones.

// authorizeBackup refuses a declaration that weakens the backup of an app, either at once or if its rollout is rolled back.
func authorizeBackup(op api.Operator, stored state.App, next intent.App) error {
	if err := authorizeBackupChange(op, stored.Spec, next); err != nil {
		return err
	}
	stable, ok := stored.Versions[stored.Stable]
	survives := func(a intent.App) bool {
		return authorizeBackupChange(op, stored.Spec, spec.WithVolumesOf(a, stable)) == nil
	}
	if ok && survives(stored.Spec) && !survives(next) {
		return deniedError(op, "move the backup of app "+next.Name+" to a new volume, which a rollback would remove")
	}
	return nil
}

func authorizeBackupChange(op api.Operator, oldSpec, newSpec intent.App) error {
	before, hadBackup := oldSpec.Backup()
	b, hasBackup := newSpec.Backup()
	withNewRetention := before
	withNewRetention.Keep = b.Keep
	switch {
	case !op.Scoped():
	case hasBackup && b.To != before.To: // the app's hosts would get the target's credentials, which open all apps' backups
		return deniedError(op, "give app "+newSpec.Name+" the backup target "+b.To)
	case !hadBackup:
	case !hasBackup:
		return deniedError(op, "end the backup of app "+oldSpec.Name)
	case !spec.KeepCovers(b.Keep, before.Keep):
		return deniedError(op, "shorten backup.keep of app "+oldSpec.Name)
	// Only the retention may change. Any other change could disable the backup in effect, for example a yearly schedule or a
	// dump command that prints nothing.
	case !reflect.DeepEqual(b, withNewRetention):
		return deniedError(op, "change the schedule or the source of the backup of app "+oldSpec.Name)
	}
	return nil
}

// CheckAppRemoval refuses to delete an app if the caller's token may not end its backup.
func (c Caller) CheckAppRemoval(st *state.State, name string) error {
	return authorizeAppRemoval(c.operatorIn(st), st, name)
}

// authorizeAppRemoval keeps a user whose token is limited to some apps from deleting an app that has backups, because that
// would stop them.
func authorizeAppRemoval(op api.Operator, state *state.State, name string) error {
	app, _ := state.App(name)
	if _, saved := app.Spec.Backup(); saved && op.Scoped() {
		return deniedError(op, "delete app "+name+", which would end its backup")
	}
	return nil
}

// authorizePrune refuses a request whose prune would delete an app that has a backup; see authorizeAppRemoval.
func authorizePrune(op api.Operator, st *state.State, req api.ApplyRequest, intents intent.Intents) (err error) {
	if !req.Prune {
		return nil
	}
	for _, change := range state.Changes(st, state.PutIntents{Intents: intents, Set: req.Set, Prune: true, Keep: req.Keep}) {
		if change.Op == intent.OpRemove && change.Kind == intent.ChangeApp {
			err = cmp.Or(err, authorizeAppRemoval(op, st, change.Name))
		}
	}
	return err
}

// CheckMeshBackup keeps users who logged in with a token from adding or changing a backup target that stores the
// mesh's own state. Those backups contain the mesh's private keys.
func (c Caller) CheckMeshBackup(state *state.State, targets []intent.BackupTarget) error {
	if _, ok := c.Token(); !ok {
		return nil
	}
	for _, t := range targets {
		stored, _ := state.BackupTarget(t.Name)
		newSpec, _ := json.Marshal(t) // cannot fail, because a target has only strings and numbers
		oldSpec, _ := json.Marshal(stored.Spec)
		if t.Mesh != nil && !bytes.Equal(newSpec, oldSpec) {
			return ReadKeys.deniedf("declare backup target %s: its mesh block sends it the keys of the mesh", clip.Text(t.Name))
		}
	}
	return nil
}

// VisibleBackupTargetError hides restic's error message from users whose rights cover only some apps, because it can reveal the
// repository's location. They get a generic message instead.
func (c Caller) VisibleBackupTargetError(why string) string {
	if why != "" && c.Rights().Scoped() {
		return "it cannot be read; an operator of the whole mesh can see why"
	}
	return why
}

// CheckRestoreHost guards against restoring a backup on a worker, which is a less trusted host. The worker would receive the
// credentials for the whole backup repository. So the user must name the worker explicitly, and must have rights for the
// whole mesh.
func (c Caller) CheckRestoreHost(state *state.State, move state.MoveCopy, requestedHost string) error {
	switch to, _ := state.Host(move.Host); {
	case !to.Worker || move.Source.Target == "":
		return nil
	case c.Rights().Scoped():
		return c.OutOfScope("restore a backup on the worker " + to.Name)
	case requestedHost == "":
		return api.Errorf(api.CodeRejected, "restore %s: host %s is a worker, and would get the credentials of backup target %s, "+
			"which open all its backups; name another host with --host, or this one if you trust it",
			topology.CopyKey{App: move.App, N: move.N}, to.Name, move.Source.Target)
	}
	return nil
}
