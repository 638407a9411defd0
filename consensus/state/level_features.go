package state

import (
	"reflect"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// Feature is an addition to the commands, the state or the declarations above the floor (MinLevel).
type Feature struct {
	// Level is the level that the mesh must have reached before this feature can be used.
	Level uint
	// Name is the feature as users know it. It is empty for internal fields, which are set only together with a named
	// feature.
	Name string
	// Fields lists the stored fields that the feature added, each as "package.Type.Field". Fields nested in them are
	// included.
	Fields []string

	// form is set if the feature gives a meaning to new values of existing fields; see formOf.
	form func(reflect.Value) bool
	// onHosts is set if the agent that runs a copy must know the feature too, and not only the voters.
	onHosts bool
}

// formOf returns a Feature.form that asks uses about each value of type T in a command. The log gets no mark of the form,
// so a voter has nothing new to decode.
func formOf[T any](uses func(T) bool) func(reflect.Value) bool {
	return func(v reflect.Value) bool { return v.Type() == reflect.TypeFor[T]() && uses(v.Interface().(T)) }
}

// formOfVariable returns a Feature.form for the reflexes that read a variable.
func formOfVariable(name string) func(reflect.Value) bool {
	return formOf(func(r intent.Reflex) bool {
		return expr.ReadsVariable(r.When, name) || expr.ReadsVariable(r.Clear, name)
	})
}

// features lists every addition above the floor, and is never modified. A release puts all its additions at one new level.
var features = []Feature{
	{Level: WriterLevel, Name: "same_on_all_hosts of a mount", Fields: []string{"intent.Mount.SameOnAllHosts"}},
	{
		Level: WriterLevel, Name: "restart.limit = 0 without a job", Fields: []string{"state.PutIntents.RunsOnce", "state.Placement.Ended"},
		form: formOf(intent.App.RunsOnce), onHosts: true,
	},
	{Level: WriterLevel, Name: `restart.on = "boot"`, form: formOf(intent.Restart.OnlyAtBoot), onHosts: true},
	{Level: WriterLevel, Name: "wait_for of an app", Fields: []string{"intent.App.WaitFor"}, onHosts: true},
	{Level: WriterLevel, Name: "max_delay of a job", Fields: []string{"intent.App.MaxDelay"}},
	{Level: WriterLevel, Name: "stop.first_signal", Fields: []string{"intent.Stop.FirstSignal"}, onHosts: true},
	{Level: WriterLevel, Name: "stop.main_only", Fields: []string{"intent.Stop.MainOnly"}, onHosts: true},
	{Level: WriterLevel, Name: `max_error_rate = "100%"`, form: formOf(intent.Update.IgnoresErrors)},
	{Level: WriterLevel, Name: "a move with the files of $STATE_DIR", Fields: []string{
		"state.MoveCopy.Files", "state.Transfer.Files", "state.AdvanceTransfer.Failed", "state.Placement.FilesFrom",
	}},
	{Level: WriterLevel, Name: "move --empty of an app without volumes", Fields: []string{"state.MoveCopy.LeavesFiles", "state.Placement.LeavesFiles"}},
	{Level: WriterLevel, Name: "the home of a copy with a writable mount", Fields: []string{
		"state.UpdatePlacements.Remember", "state.App.LastHosts", "state.DismissAppWarnings.MountHome", "state.App.MountHomeKnown",
	}},
	{Level: WriterLevel, Name: "the record of a copy that a reflex has stopped", Fields: []string{"state.Command.RuleStop", "state.App.RuleStops"}},
	{Level: WriterLevel, Name: "a declaration that projects share", Fields: []string{"state.PutIntents.Shared"}},
	{Level: WriterLevel, Name: "the secrets of a deleted project", Fields: []string{"state.Secret.LeftBy"}},
	{Level: WriterLevel, Name: "no_backup of an app", Fields: []string{"intent.App.NoBackup"}},
	{Level: WriterLevel, Name: "the restore of a large snapshot", Fields: []string{
		"state.Command.StageRestore", "state.Restore.Part", "state.stateSnapshot.StagedRestore",
	}},
	{Level: WriterLevel, Name: "keeping secrets and volumes off workers without a rule in the place block", Fields: []string{
		"state.App.KeepsWorkers", "state.PutIntents.Exposes", "state.EnrolHost.Exposes",
	}},
	{Level: WriterLevel, Name: "a token with --unconfined", Fields: []string{"state.TokenTerms.Unconfined"}},
	{Level: WriterLevel, Name: "a token with --grant", Fields: []string{"topology.Rights.Grants", "topology.Rights.Privileged"}},
	{Level: WriterLevel, Name: "secret set with a token for a project", Fields: []string{"state.PutSecret.Set"}},
	{Level: WriterLevel, Name: "sandbox of an app", Fields: []string{"intent.App.Sandbox"}, onHosts: true},
	{Level: WriterLevel, Name: "clients of a port", Fields: []string{"intent.Port.Clients"}, onHosts: true},
	{Level: WriterLevel, Name: `"private" in clients of a route`, form: formOf(func(r intent.Route) bool { return r.Clients.HasPrivate() })},
	{Level: WriterLevel, Name: "the former version of a held job", Fields: []string{"state.RunRecord.Unblocked", "state.Job.Unblocked"}},
	{Level: WriterLevel, Name: "private_ranges", Fields: []string{"state.NetworkSettings.Private"}},
	{Level: WriterLevel, Name: "for_checks of a reflex", Fields: []string{"intent.Reflex.ForChecks", "intent.Reflex.Every"}},
	{Level: WriterLevel, Name: "once of a reflex", Fields: []string{"intent.Reflex.Once", "state.Command.PeerHandled", "state.Reflex.HandledPeers"}},
	{Level: WriterLevel, Name: "tries of a reflex", Fields: []string{"intent.Reflex.Tries"}},
	{Level: WriterLevel, Name: "match of a sense", Fields: []string{"intent.Sense.Match"}},
	{Level: WriterLevel, Name: "an action on the units that a pattern matches", form: formOf(intent.Reflex.ActsOnMatchedUnits)},
	{Level: WriterLevel, Name: "unit.uptime_seconds", form: formOfVariable("unit.uptime_seconds")},
	{Level: WriterLevel, Name: "unit.auto_restarts", form: formOfVariable("unit.auto_restarts")},
	{Level: WriterLevel, Name: "unit.restarts_10m", form: formOfVariable("unit.restarts_10m")},
	{Level: WriterLevel, Name: "the action mute", form: formOf(intent.Reflex.Mutes)},
	{Level: WriterLevel, Name: "unit of a sense", Fields: []string{"intent.Sense.Unit"}},
	{Level: WriterLevel, Name: "the releases of a project", Fields: []string{
		"state.Command.Release", "state.PutIntents.Release", "state.OutboxEvent.Release", "state.Restore.Projects", "state.stateSnapshot.Projects",
	}},
	{Level: WriterLevel, Name: "the progress of several rollouts in one log entry", form: formOf(Batch.recordsRollouts)},
	{Level: WriterLevel, Fields: []string{"state.App.KeptOpen"}},
	{Level: WriterLevel, Fields: []string{"topology.Rollout.Guarded", "state.SetRollout.UndoRevert", "state.Home.FoundOlder"}},
}

// SupportsLevel reports whether the host's agent supports a level. A host whose level is not known yet counts as current.
func (o HostObs) SupportsLevel(level uint) bool { return level+o.LevelsBehind <= Level }

// BelowFloor reports whether the host's agent is known to be older than MinRelease.
func (o HostObs) BelowFloor() bool { return !o.SupportsLevel(MinLevel) }

// UnknownFeature returns the name of a feature that an app uses but this host's agent is too old to support, or "". The
// mesh's level does not answer that, because it considers only the voters.
func (o HostObs) UnknownFeature(spec intent.App) string {
	f, _, used := indexFeatures(features, func(f Feature) bool { return f.onHosts && !o.SupportsLevel(f.Level) }).firstUsedBy(spec)
	if !used {
		return ""
	}
	return f.Name
}
