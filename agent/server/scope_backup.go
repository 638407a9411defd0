package server

import (
	"cmp"
	"reflect"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps an operator who is limited to some apps from stopping their backups, and from erasing earlier ones.

// permitBackup refuses a declaration that weakens the backup of an app, either at once or if its rollout is rolled back.
func permitBackup(op api.Operator, stored topology.App, next intent.App) error {
	if err := permitBackupChange(op, stored.Spec, next); err != nil {
		return err
	}
	stable, ok := stored.Versions[stored.Stable]
	survives := func(a intent.App) bool { return permitBackupChange(op, stored.Spec, a.WithVolumesOf(stable)) == nil }
	if ok && survives(stored.Spec) && !survives(next) {
		return deniedError(op, "move the backup of app "+next.Name+" to a new volume, which a rollback would remove")
	}
	return nil
}

func permitBackupChange(op api.Operator, was, next intent.App) error {
	before, had := was.Backup()
	b, has := next.Backup()
	longer := before
	longer.Keep = b.Keep
	switch {
	case !op.Scoped():
	case has && b.To != before.To: // the app's hosts would get the target's credentials, which open all apps' backups
		return deniedError(op, "give app "+next.Name+" the backup target "+b.To)
	case !had:
	case !has:
		return deniedError(op, "end the backup of app "+was.Name)
	case !b.Keep.Covers(before.Keep):
		return deniedError(op, "shorten backup.keep of app "+was.Name)
	// Only the retention may change. Any other change could disable the backup in effect, for example a yearly schedule or a
	// dump command that prints nothing.
	case !reflect.DeepEqual(b, longer):
		return deniedError(op, "change the schedule or the source of the backup of app "+was.Name)
	}
	return nil
}

// permitAppRemoval keeps a user whose token is limited to some apps from deleting an app that has backups, because that
// would stop them.
func permitAppRemoval(op api.Operator, state *topology.State, name string) error {
	app, _ := state.App(name)
	if _, saved := app.Spec.Backup(); saved && op.Scoped() {
		return deniedError(op, "delete app "+name+", which would end its backup")
	}
	return nil
}

// permitPrune refuses a request whose prune would delete an app that has a backup; see permitAppRemoval.
func permitPrune(op api.Operator, state *topology.State, req api.ApplyRequest, in intent.Intents) (err error) {
	if !req.Prune {
		return nil
	}
	for _, change := range topology.Changes(state, topology.PutIntents{Intents: in, Set: req.Set, Prune: true, Keep: req.Keep}) {
		if change.Op == intent.OpRemove && change.Kind == intent.ChangeApp {
			err = cmp.Or(err, permitAppRemoval(op, state, change.Name))
		}
	}
	return err
}
