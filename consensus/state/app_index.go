package state

import (
	"iter"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// appIndex finds the apps that have a trait, without a walk over all apps. It follows from the apps, and is not stored.
type appIndex struct {
	names radix.Tree[string] // the names of apps, by trait and then by name
}

// appTrait is a property by which apps are found. It contains no NUL byte.
type appTrait string

const (
	traitBackup        appTrait = "backup"
	traitCapacityWait  appTrait = "capacity wait"
	traitClaimsAddress appTrait = "claims address"
)

func traitInProject(project string) appTrait { return appTrait("project " + project) }
func traitAvoids(app string) appTrait        { return appTrait("avoids " + app) }

// traitsOf returns the traits of an app, or none for nil.
func traitsOf(e *AppEntry) (traits []appTrait) {
	if e == nil {
		return nil
	}
	if e.Set != "" {
		traits = append(traits, traitInProject(e.Set))
	}
	for _, app := range e.Spec.Place.Avoid {
		traits = append(traits, traitAvoids(app))
	}
	if _, ok := e.Spec.Backup(); ok {
		traits = append(traits, traitBackup)
	}
	if e.Rollout.Waits != 0 && e.Rollout.Outcome == "" {
		traits = append(traits, traitCapacityWait)
	}
	if len(FloatingIPClaimsInRules(e.Spec.Name, e.Spec.Reflexes)) > 0 {
		traits = append(traits, traitClaimsAddress)
	}
	return traits
}

// replace returns the index after an app has changed. old is nil for a new app, and next for a deleted one.
func (x appIndex) replace(old, next *AppEntry) appIndex {
	before, after := traitsOf(old), traitsOf(next)
	if slices.Equal(before, after) {
		return x
	}
	for _, trait := range before {
		x.names = remove(x.names, string(trait)+"\x00"+old.Spec.Name)
	}
	for _, trait := range after {
		x.names = insert(x.names, string(trait)+"\x00"+next.Spec.Name, next.Spec.Name)
	}
	return x
}

// storeApp stores an app in place of old, which is nil for a new app. Each change of an app's declaration, project or
// rollout must use it.
func (s *State) storeApp(next, old *AppEntry) {
	s.apps, s.appsByTrait = insert(s.apps, next.Spec.Name, next), s.appsByTrait.replace(old, next)
}

// appsWith yields the apps that have a trait, by name.
func (s *State) appsWith(trait appTrait) iter.Seq[*AppEntry] {
	return func(yield func(*AppEntry) bool) {
		for name := range entriesOfAppOrHost(s.appsByTrait.names, string(trait)) {
			if e, _ := s.AppEntry(name); !yield(e) {
				return
			}
		}
	}
}

// EachAppOfProject yields the apps of a project by name. The empty name yields none.
func (s *State) EachAppOfProject(project string) iter.Seq[*AppEntry] {
	return s.appsWith(traitInProject(project))
}

// EachAppThatAvoids yields the apps that name an app in place.avoid, by name.
func (s *State) EachAppThatAvoids(app string) iter.Seq[*AppEntry] {
	return s.appsWith(traitAvoids(app))
}

// EachAppWithBackup yields the apps that declare a backup, by name.
func (s *State) EachAppWithBackup() iter.Seq[*AppEntry] { return s.appsWith(traitBackup) }
