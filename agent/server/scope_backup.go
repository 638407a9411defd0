package server

import (
	"cmp"
	"reflect"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps an operator of some apps from ending their backups, and from erasing earlier ones.

// permitBackup refuses a declaration that weakens the backup of an app, now or when its rollout fails.
func permitBackup(op api.Operator, stored topology.App, next intent.App) error {
	if err := permitBackupChange(op, stored.Spec, next); err != nil {
		return err
	}
	stable, ok := stored.Versions[stored.Stable]
	survives := func(a intent.App) bool { return permitBackupChange(op, stored.Spec, a.WithVolumesOf(stable)) == nil }
	if ok && survives(stored.Spec) && !survives(next) {
		return denied(op, "move the backup of app "+next.Name+" to a new volume, which a rollback would remove")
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
	case has && b.To != before.To: // a target sends its credentials to further hosts, and they open the backups of all apps
		return denied(op, "give app "+next.Name+" the backup target "+b.To)
	case !had:
	case !has:
		return denied(op, "end the backup of app "+was.Name)
	case !b.Keep.Covers(before.Keep):
		return denied(op, "shorten backup.keep of app "+was.Name)
	case !reflect.DeepEqual(b, longer): // a rare schedule or a source that saves nothing would end it too
		return denied(op, "change the schedule or the source of the backup of app "+was.Name)
	}
	return nil
}

// permitRemoval refuses to delete an app that has a backup.
func permitRemoval(op api.Operator, state *topology.State, name string) error {
	app, _ := state.App(name)
	if _, saved := app.Spec.Backup(); saved && op.Scoped() {
		return denied(op, "delete app "+name+", which would end its backup")
	}
	return nil
}

// permitPrune is permitRemoval for the apps that a request prunes.
func permitPrune(op api.Operator, state *topology.State, req api.ApplyRequest, in intent.Intents) (err error) {
	if !req.Prune {
		return nil
	}
	for _, change := range topology.Changes(state, topology.PutIntents{Intents: in, Set: req.Set, Prune: true, Keep: req.Keep}) {
		if change.Op == intent.OpRemove && change.Kind == intent.ChangeApp {
			err = cmp.Or(err, permitRemoval(op, state, change.Name))
		}
	}
	return err
}
