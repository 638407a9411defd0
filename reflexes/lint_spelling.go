package reflexes

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// knownStringValues lists the possible values of the string variables that have only a few.
var knownStringValues = map[VarID][]string{
	PeerState: {"alive", "failed", "left"},
	UnitState: {"active", "activating", "deactivating", "failed", "inactive", "maintenance", "refreshing", "reloading"},
	ExitSignal: {
		"SIGABRT", "SIGALRM", "SIGBUS", "SIGCONT", "SIGFPE", "SIGHUP", "SIGILL", "SIGINT", "SIGKILL", "SIGPIPE", "SIGQUIT", "SIGSEGV",
		"SIGSYS", "SIGTERM", "SIGTRAP", "SIGUSR1", "SIGUSR2", "SIGWINCH",
	},
}

var unitSuffixes = []string{".service", ".socket", ".timer", ".mount", ".automount", ".swap", ".target", ".path", ".slice", ".scope", ".device"}

// checkSpelling finds a systemd unit name without its suffix, and comparisons with strings that a variable never has. Both are
// only warnings, because earlier releases accepted such rules.
func (l *linter) checkSpelling() {
	r := l.rule
	if r.Scope == ScopeUnit && !strings.Contains(r.pattern, "*") && !slices.Contains(unitSuffixes, path.Ext(r.pattern)) {
		l.add(LintNever, false, "scope", fmt.Sprintf("no unit is called %q", r.pattern), fmt.Sprintf("write its whole name, as in %q", "unit:"+r.pattern+".service"))
	}
	l.checkSeverities()
	l.checkStringValues("when", r.when)
	if r.clear != nil {
		l.checkStringValues("clear", r.clear)
	}
}

func (l *linter) checkStringValues(field string, c *expr.Condition) {
	for _, n := range c.Reads() {
		id := variableAt(c, n).id
		consts, only := c.ConstantsComparedWith(n)
		if knownStringValues[id] == nil || !only {
			continue
		}
		for _, v := range consts {
			word := v.AsString()
			if slices.Contains(knownStringValues[id], word) || id == ExitSignal && (word == "" || strings.HasPrefix(word, "signal ")) {
				continue
			}
			fix := "it is one of " + strings.Join(knownStringValues[id], ", ")
			if near := cmp.Or(syntax.Nearest(word, knownStringValues[id]), syntax.Nearest("SIG"+word, knownStringValues[id])); near != "" {
				fix = fmt.Sprintf("did you mean '%s'?", near)
			}
			l.add(LintNever, false, field, fmt.Sprintf("%s is never %q", id, word), fix)
		}
	}
}

// checkSeverities finds a misspelt severity, which counts as a notice.
func (l *linter) checkSeverities() {
	for i, a := range l.rule.source.Act {
		if spec.SeverityOf(a) != intent.SeverityNotice {
			continue
		}
		word := a.Args["severity"]
		if near := syntax.Nearest(strings.ToLower(word), []string{string(intent.SeverityCritical), string(intent.SeverityWarning)}); near != "" {
			l.add(LintUnknown, false, fmt.Sprintf("act[%d]", i), fmt.Sprintf("the severity %q counts as a notice", word), fmt.Sprintf("did you mean %s?", near))
		}
	}
}
