package reflexes

import (
	"slices"
	"strings"
)

// patternSeparator separates a copy's name from the output pattern in the target of an OutputMatches fact. The pattern is part of
// the target because rules with different patterns count different lines of one copy. No copy name contains the
// separator.
const patternSeparator = "#"

// OutputTarget returns the target under which the lines that match the rule's output pattern are counted for a copy.
func (r *Rule) OutputTarget(copy Target) Target {
	return Target{ScopeCopy, copy.Name + patternSeparator + r.source.Output}
}

// targetWithoutOutputPattern returns the target that a fact is about. For OutputMatches, that is t without its output pattern.
func targetWithoutOutputPattern(id VarID, t Target) Target {
	if id == OutputMatches {
		t.Name, _, _ = strings.Cut(t.Name, patternSeparator)
	}
	return t
}

// checkOutputPattern checks that a rule has both an output pattern and a condition on its matches, or neither.
func (b *ruleBuilder) checkOutputPattern() {
	r := b.rule
	switch counts := slices.Contains(r.reads, OutputMatches); {
	case r.when == nil:
	case counts && r.source.Output == "":
		b.fail("output", "%s needs a pattern, as in output = \"too many open files\"", OutputMatches)
	case !counts && r.source.Output != "":
		b.fail("when", "the condition does not read the matches of output; write one such as %s > 0", OutputMatches)
	}
}
