package reflexer

import (
	"context"
	"errors"
	"regexp"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// scanEvery is how often the new output of copies is matched against the rules' patterns.
const scanEvery = 250 * time.Millisecond

// logPatternSense is the sense for log output. It counts how many of a copy's log lines match a rule's regular expression. It
// reads the logs only of copies to which such a rule applies.
type logPatternSense struct {
	self    *mesh.Self
	store   *output.Store // may be nil
	copies  Copies
	rules   *ruleSet
	history *copyHistory
}

// logScanState is a copy whose output is matched against the patterns of rules.
type logScanState struct {
	scanner  *output.Scanner
	pid      int
	patterns map[reflexes.Target]*linePattern // keyed by the rule engine's identifier for this combination of copy and pattern
}

type linePattern struct {
	expression *regexp.Regexp
	matches    lastMinuteCounter
}

// Name implements senses.Sense.
func (s *logPatternSense) Name() string { return "output" }

// Vars implements senses.Sense.
func (s *logPatternSense) Vars() []reflexes.VarID { return []reflexes.VarID{reflexes.OutputMatches} }

// Run implements senses.Sense.
func (s *logPatternSense) Run(ctx context.Context, emit senses.Emit) error {
	if s.store == nil {
		return errors.New("the driver keeps no output of copies")
	}
	var scanned map[workload.CopyID]*logScanState
	for {
		rules, _ := s.rules.rulesUsingVars(reflexes.OutputMatches)
		next := map[workload.CopyID]*logScanState{}
		for _, report := range s.copies.Reports() {
			if c := s.updatePatterns(scanned[report.ID], report, rules); c != nil {
				next[report.ID] = c
				s.countMatchingLines(ctx, c, report)
			}
		}
		if facts := patternMatchReadings(scanned, next, s.self.Uptime()); len(facts) > 0 {
			emit(facts)
		}
		scanned = next

		if !sleep.For(ctx, scanEvery) {
			return nil
		}
	}
}

// updatePatterns collects the log patterns of all rules that apply to a copy, and returns the copy's new scan state. It
// returns nil if no rule applies. The read position and the counts are carried over from the previous state, if there is
// one.
func (s *logPatternSense) updatePatterns(before *logScanState, report copies.CopyReport, rules []*reflexes.Rule) *logScanState {
	target := reflexes.CopyTarget(report.ID.String())
	patterns := map[reflexes.Target]*linePattern{}
	for _, rule := range rules {
		if !rule.AppliesTo(target) {
			continue
		}
		key := rule.LogMatchKey(target)
		if before != nil && before.patterns[key] != nil {
			patterns[key] = before.patterns[key]
		} else if expression, err := regexp.Compile(rule.Source().Output); err == nil { // the pattern was validated when the rule was applied
			patterns[key] = &linePattern{expression: expression}
		}
	}

	switch {
	case len(patterns) == 0:
		return nil
	case before == nil:
		return &logScanState{scanner: s.store.NewScanner(report.ID), pid: report.Pid, patterns: patterns}
	}
	return &logScanState{scanner: before.scanner, pid: before.pid, patterns: patterns}
}

// countMatchingLines reads a copy's new log lines and counts those that match each pattern. If a rule has restarted the copy, the counts
// are reset and the old process's lines are ignored, to show whether the restart has helped. A crash does not reset them.
func (s *logPatternSense) countMatchingLines(ctx context.Context, c *logScanState, report copies.CopyReport) {
	now := s.self.Uptime()
	restarted := c.pid != report.Pid && s.history.causeOfChange(report.ID.String(), now).Kind == reflexes.CauseAct
	if c.pid = report.Pid; restarted {
		for _, pattern := range c.patterns {
			pattern.matches = lastMinuteCounter{}
		}
	}

	// After an error the next scan reads the same lines.
	_ = c.scanner.Scan(ctx, func(line []byte, ended bool) {
		for _, pattern := range c.patterns {
			if !(restarted && ended) && pattern.expression.Match(line) {
				pattern.matches.add(now, 1)
			}
		}
	})
}

// patternMatchReadings returns the match counts of the current patterns, and marks those of removed patterns as unknown.
func patternMatchReadings(before, current map[workload.CopyID]*logScanState, at reflexes.Uptime) (facts []reflexes.Reading) {
	for _, c := range current {
		for target, pattern := range c.patterns {
			facts = append(facts, reflexes.Reading{Var: reflexes.OutputMatches, Target: target, Value: reflexes.Int(pattern.matches.sum(at)), At: at})
		}
	}
	for id, c := range before {
		for target := range c.patterns {
			if current[id] == nil || current[id].patterns[target] == nil {
				facts = append(facts, reflexes.Reading{Var: reflexes.OutputMatches, Target: target, At: at})
			}
		}
	}
	return facts
}
