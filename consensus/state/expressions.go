package state

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// compiledRules holds the compiled placement expressions and schedule of an app. They are compiled on first use, because
// compiling is slow and only the leader needs them. Caching is safe: the result depends only on the text and on the
// schedule's time zone data.
type compiledRules struct {
	once            sync.Once
	require, prefer []placementRule
	schedule        cron.Schedule // never due if the app has no schedule
}

// placementRule is one placement expression. An expression that does not compile matches no host.
type placementRule struct {
	source   string
	compiled *expr.Placement
}

// newAppEntry returns the entry for an app. It reuses the compiled rules of old, which may be nil, if the expressions
// and the schedule are unchanged.
func newAppEntry(a App, old *AppEntry) *AppEntry {
	size := &declaredSize{}
	if old != nil && old.Modified == a.Modified && sameVersions(old.App, a) {
		size = old.size
	}
	if old != nil && slices.Equal(old.Spec.Place.Require, a.Spec.Place.Require) &&
		slices.Equal(old.Spec.Place.Prefer, a.Spec.Place.Prefer) && old.Spec.Schedule == a.Spec.Schedule {
		return &AppEntry{App: a, rules: old.rules, size: size}
	}
	return &AppEntry{App: a, rules: &compiledRules{}, size: size}
}

func (e *AppEntry) ensureCompiled() *compiledRules {
	e.rules.once.Do(func() {
		e.rules.require = compilePlacementRules(e.Spec.Place.Require)
		e.rules.prefer = compilePlacementRules(e.Spec.Place.Prefer)
		if e.Spec.Schedule != "" {
			e.rules.schedule, _ = cron.Parse(e.Spec.Schedule) // apply rejects an invalid schedule
		}
	})
	return e.rules
}

func compilePlacementRules(sources []string) []placementRule {
	list := make([]placementRule, len(sources))
	for i, src := range sources {
		compiled, err := expr.CompilePlacement(src)
		if err != nil {
			compiled = nil
		}
		list[i] = placementRule{source: src, compiled: compiled}
	}
	return list
}

func (r placementRule) matches(labels map[string]string) bool {
	if r.compiled == nil {
		return false
	}
	ok, err := r.compiled.Matches(labels)
	return err == nil && ok
}

// FirstUnmetConstraint returns the first required expression that labels do not satisfy,
// or "".
func (e *AppEntry) FirstUnmetConstraint(labels map[string]string) string {
	for _, r := range e.ensureCompiled().require {
		if !r.matches(labels) {
			return r.source
		}
	}
	return ""
}

// PreferenceScore returns the fraction of the app's preferred expressions that labels satisfy, from 0 to 1.
func (e *AppEntry) PreferenceScore(labels map[string]string) float64 {
	prefer := e.ensureCompiled().prefer
	if len(prefer) == 0 {
		return 0
	}
	n := 0
	for _, r := range prefer {
		if r.matches(labels) {
			n++
		}
	}
	return float64(n) / float64(len(prefer))
}

// Schedule returns the app's schedule. It is never due if the app has none.
func (e *AppEntry) Schedule() cron.Schedule { return e.ensureCompiled().schedule }
