package state

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
	"github.com/ganglion-mesh/ganglion/internal/spec/scratchcopy"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// FillInComputedFields fills in the fields of c that must be computed once, before the command enters the log. Voters of different
// releases might compute them differently, and would then diverge.
func (s *State) FillInComputedFields(c Command) Command {
	switch {
	case c.PutIntents != nil:
		c.PutIntents = new(withVersionsAndFeaturesUsed(s, *c.PutIntents))
	case c.Rollback != nil:
		c.Rollback = new(withRollbackVersionName(s, *c.Rollback))
	case c.Batch != nil:
		c.Batch = new(c.Batch.withComputedFields(s))
	}
	return c
}

func withVersionsAndFeaturesUsed(s *State, put PutIntents) PutIntents {
	put.Intents = s.withStoredRollback(put.Intents)
	put.Versions = make(map[string]string, len(put.Intents.Apps))
	for _, app := range put.Intents.Apps {
		put.Versions[app.Name] = s.VersionOf(app)
		put.Refers = put.Refers || len(app.References()) > 0
		put.Literal = put.Literal || app.HasLiteral()
		put.Wide = put.Wide || app.WideForms()
		put.Cron = put.Cron || cron.UsesExtendedSyntax(app.Schedule)
		put.Labels = put.Labels || slices.ContainsFunc(slices.Concat(app.Place.Require, app.Place.Prefer), expr.UsesLabelIndexSyntax)
		put.Bodies = put.Bodies || slices.ContainsFunc(app.Reflexes, intent.Reflex.HasBody)
		put.Units = put.Units || slices.ContainsFunc(app.Reflexes, intent.Reflex.NamesUnit)
		put.Conditions = put.Conditions || slices.ContainsFunc(app.Reflexes, conditionUsesSizeOrRequests)
		put.Cordons = put.Cordons || slices.ContainsFunc(app.Reflexes, spec.Cordons)
		put.RuleForms = put.RuleForms || slices.ContainsFunc(app.Reflexes, needsBatchLevel)
		put.RunsOnce = put.RunsOnce || app.RunsOnce()
		backup, _ := app.Backup()
		put.FileTests = put.FileTests || scratchcopy.TestsFiles(backup.Verify)
	}
	put.Bodies = put.Bodies || slices.ContainsFunc(put.Intents.Reflexes, intent.Reflex.HasBody)
	put.Units = put.Units || slices.ContainsFunc(put.Intents.Reflexes, intent.Reflex.NamesUnit)
	put.Conditions = put.Conditions || slices.ContainsFunc(put.Intents.Reflexes, conditionUsesSizeOrRequests)
	put.Cordons = put.Cordons || slices.ContainsFunc(put.Intents.Reflexes, spec.Cordons)
	put.RuleForms = put.RuleForms || slices.ContainsFunc(put.Intents.Reflexes, needsBatchLevel) ||
		slices.ContainsFunc(put.Intents.Senses, func(s intent.Sense) bool { return slices.ContainsFunc(s.Command, isScript) })
	return put
}

// variableOfBatchLevel matches the variables that hosts below BatchLevel lack.
var variableOfBatchLevel = lazyregexp.New(`\b(unit\.(in_use|mem_|cpu_)|sense\.(status|error|age_seconds|exists))`)

// senseCounter matches the variables that make a rule fire on each event of a sense.
var senseCounter = lazyregexp.New(`\bsense\.(count|subject)\b`)

// needsBatchLevel reports whether hosts below BatchLevel cannot compile a rule's conditions, or would misread its commands.
func needsBatchLevel(r intent.Reflex) bool {
	for _, a := range r.Act {
		if a.Op == "run" && slices.ContainsFunc(slices.Collect(maps.Values(a.Args)), isScript) {
			return true
		}
	}

	conditions := r.When + "\n" + r.Clear
	return len(expr.NamedSenses(conditions)) > 0 || variableOfBatchLevel().MatchString(conditions) || r.For > 0 && senseCounter().MatchString(r.When)
}

// isScript reports whether a word of a command has several lines, a tab or syntax.LiteralOpen.
func isScript(word string) bool {
	return strings.ContainsAny(word, "\n\t") || strings.Contains(word, syntax.LiteralOpen)
}

// conditionUsesSizeOrRequests reports whether a rule's conditions use syntax that older releases lack: a size literal, or
// one of the "requests.*" variables.
func conditionUsesSizeOrRequests(r intent.Reflex) bool {
	return slices.ContainsFunc([]string{r.When, r.Clear}, func(condition string) bool {
		return expr.HasSize(condition) || expr.UsesVariablePrefix(condition, "requests")
	})
}

// explicitDaysLevel is the first mesh level at which all voters can parse the schedules that cron.WithDebianDayMatching writes.
const explicitDaysLevel = 4

// DisambiguateCronDays returns a user's intents with each schedule rewritten by cron.WithDebianDayMatching. It leaves the schedules
// unchanged while some voter cannot parse that form.
func (s *State) DisambiguateCronDays(intents intent.Intents) intent.Intents {
	if s.level >= explicitDaysLevel {
		intents.Apps = slices.Clone(intents.Apps)
		for i := range intents.Apps {
			intents.Apps[i].Schedule = cron.WithDebianDayMatching(intents.Apps[i].Schedule)
		}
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
