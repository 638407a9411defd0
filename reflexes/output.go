package reflexes

import (
	"slices"
	"strings"
)

// patternSeparator joins a copy's name and a log pattern into one key, as in "web/2#too many open files". Matching log lines
// are counted by that key, because rules can watch the same copy for different patterns. No copy name contains the
// separator.
const patternSeparator = "#"

// LogMatchKey returns the key for counting a copy's log lines that match this rule's pattern, such as "web/2#too many open
// files".
func (r *Rule) LogMatchKey(copy Target) Target {
	return Target{ScopeCopy, copy.Name + patternSeparator + r.source.Output}
}

// stripLogPattern turns a key for counting log matches, such as "web/2#timeout", back into the copy, "web/2". For
// all variables but OutputMatches it returns t unchanged.
func stripLogPattern(id VarID, t Target) Target {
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
