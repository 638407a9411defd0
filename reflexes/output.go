package reflexes

import (
	"slices"
	"strings"
)

// Rules with different patterns count different lines of one copy. So the facts of OutputMatches have
// the pattern in the name of their target, behind this separator. No name of a copy contains it.
const patternSeparator = "#"

// OutputTarget returns the target of the facts that count the rule's lines in the output of a copy.
func (r *Rule) OutputTarget(copy Target) Target {
	return Target{ScopeCopy, copy.Name + patternSeparator + r.source.Output}
}

// subjectOf returns the target that a fact of a variable is about.
func subjectOf(id VarID, t Target) Target {
	if id == OutputMatches {
		t.Name, _, _ = strings.Cut(t.Name, patternSeparator)
	}
	return t
}

// output checks that a rule has both a pattern and a condition on its matches, or neither.
func (b *builder) output() {
	r := b.rule
	switch counts := slices.Contains(r.reads, OutputMatches); {
	case r.when == nil:
	case counts && r.source.Output == "":
		b.fail("output", "%s needs a pattern, as in output = \"too many open files\"", OutputMatches)
	case !counts && r.source.Output != "":
		b.fail("when", "the condition does not read the matches of output; write one such as %s > 0", OutputMatches)
	}
}
