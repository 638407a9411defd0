package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// A mesh below WriterLevel stores on_failure = "rollback" for an app that declares none, and so does not know whether a user
// has asked for it. The value is therefore cleared when the app leaves that level, by an upgrade or a restore.

// withStoredRollback fills in on_failure below WriterLevel, so that an unchanged app stays equal to the stored one. It also
// clears network = "host", which a leader of release 0.6 would pass on to hosts as a change.
func (s *State) withStoredRollback(in intent.Intents) intent.Intents {
	if s.level < WriterLevel {
		in.Apps = slices.Clone(in.Apps)
		for i := range in.Apps {
			in.Apps[i].Update.OnFailure = cmp.Or(in.Apps[i].Update.OnFailure, intent.OnFailureRollback)
			in.Apps[i].Run = in.Apps[i].Run.WithImplicitHostNetwork()
		}
	}
	return in
}

func withoutRollback(spec intent.App) intent.App {
	if spec.Update.OnFailure == intent.OnFailureRollback {
		spec.Update.OnFailure = ""
	}
	return spec
}

func (a App) withoutStoredRollback() App {
	a.Spec, a.Versions = withoutRollback(a.Spec), maps.Clone(a.Versions)
	for version, spec := range a.Versions { // order does not matter
		a.Versions[version] = withoutRollback(spec)
	}
	return a
}

// appAtWriterLevel migrates a stored app to WriterLevel. The app keeps its open ports and routes, and its workers.
func (s *State) appAtWriterLevel(a App) App {
	a.KeptOpen = s.KeptOpenOf(a)
	return a.withoutStoredRollback().withKeptWorkers(s)
}

// appsToRestore returns the apps as a Restore carries them.
func (s *State) appsToRestore() []App {
	apps := s.Apps()
	for i := 0; s.level < WriterLevel && i < len(apps); i++ {
		apps[i] = s.appAtWriterLevel(apps[i])
	}
	return apps
}

// diff is intent.Diff without the differences that the mesh's level cannot store.
func (s *State) diff(before, after intent.Intents) []intent.Change {
	if s.level < WriterLevel {
		for _, in := range []*intent.Intents{&before, &after} {
			in.Apps = slices.Clone(in.Apps)
			for i, spec := range in.Apps {
				in.Apps[i] = withoutRollback(spec)
			}
		}
	}
	return intent.Diff(before, after)
}
