package state

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
)

// FillInComputedFields fills in the fields of c that must be computed once, before the command enters the log. Voters of different
// releases might compute them differently, and would then diverge.
func (s *State) FillInComputedFields(c Command) Command {
	switch {
	case c.PutIntents != nil:
		c.PutIntents = new(withVersions(s, *c.PutIntents))
	case c.Rollback != nil:
		c.Rollback = new(withRollbackVersionName(s, *c.Rollback))
	case c.EnrolHost != nil && c.EnrolHost.Worker:
		c.EnrolHost = new(*c.EnrolHost)
		c.EnrolHost.Exposes = s.exposesAppsToFirstWorker()
	case c.Batch != nil:
		c.Batch = new(c.Batch.withComputedFields(s))
	}
	return c
}

func withVersions(s *State, put PutIntents) PutIntents {
	put.Intents = s.withStoredRollback(put.Intents)
	put.Exposes = s.exposesMoreApps(put.Intents.Apps)
	put.Versions = make(map[string]string, len(put.Intents.Apps))
	for _, app := range put.Intents.Apps {
		put.Versions[app.Name] = s.VersionOf(app)
	}
	return put
}

// DisambiguateCronDays returns a user's intents with each schedule rewritten by cron.WithDebianDayMatching.
func DisambiguateCronDays(intents intent.Intents) intent.Intents {
	intents.Apps = slices.Clone(intents.Apps)
	for i := range intents.Apps {
		intents.Apps[i].Schedule = cron.WithDebianDayMatching(intents.Apps[i].Schedule)
	}
	return intents
}

// VersionOf returns the version name for a spec, which is normally the spec's hash. A new ganglion release may hash the same
// spec differently, because its default values differ. So if an equivalent version is already stored, its name is reused,
// and the upgrade restarts no copy.
func (s *State) VersionOf(spec intent.App) string {
	name := spec.Version()
	e, ok := s.apps.Get([]byte(spec.Name))
	if !ok {
		return name
	}
	for _, v := range append([]string{e.Version}, slices.Sorted(maps.Keys(e.Versions))...) {
		if e.Versions[v].Version() == name {
			return v
		}
	}
	return name
}

// CheckRollback checks that rolling back to a stored version gives a valid app. A rollback combines the old version with
// current settings such as the count, and the two may conflict. Problems that either spec has on its own are ignored, since
// it was accepted once. Do not call this from Apply: validation rules differ between releases, so voters could diverge.
func (a App) CheckRollback(version string) error {
	// A service that was removed from a Compose file can remain as a stub, because other services still mount its volumes.
	// The stub has no arguments or network and must never run. A rollback to it would start it, since the current count is
	// kept.
	if lending.ExistsOnlyForVolumes(a.Versions[version]) && a.Spec.Copies() > 0 {
		return fmt.Errorf("roll back app %s: version %s only lent its volumes to other services; apply the earlier files with --prune instead", a.Spec.Name, version)
	}

	accepted := slices.Concat(validationProblemsOf(a.Spec), validationProblemsOf(a.Versions[version]))
	for _, p := range validationProblemsOf(a.specAtVersion(version)) {
		if !slices.Contains(accepted, p) {
			return fmt.Errorf("roll back app %s: version %s does not fit the settings applied since (%s); apply the earlier declaration instead",
				a.Spec.Name, version, p)
		}
	}
	return nil
}

func validationProblemsOf(spec intent.App) []intent.Problem {
	if invalid, ok := errors.AsType[*intent.ValidationError](spec.Validate()); ok {
		return invalid.Problems
	}
	return nil
}
