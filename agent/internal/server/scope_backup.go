package server

import (
	"cmp"
	"reflect"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// This file keeps an operator who is limited to some apps from stopping their backups, and from erasing earlier ones.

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
