package top

import (
	"strings"
	"testing"

	tea "charm.land/bubbletea/v2"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
)

// ruleAnswerer answers for a rule at once.
type ruleAnswerer struct{ recorder }

func (*ruleAnswerer) showRuleStates(p *pager, rule string) {
	p.add(formatRuleStates(overview.RuleStates{Text: rule + " is blocked on h3.", Targets: []overview.TargetState{
		{Host: "h3", Target: "copy:web/2", State: overview.RuleIsBlocked, Why: "frozen", Values: "app.mem_bytes = 3 GiB"},
	}}))
}

func TestTopListsTheRulesAndOpensOne(t *testing.T) {
	m, o := &model{agent: &ruleAnswerer{}}, overview.Overview{}
	m.Update(tea.WindowSizeMsg{Width: 80, Height: 24})
	if m.Update(o); strings.Contains(m.View().Content, "REFLEX") {
		t.Errorf("without rules:\n%s", m.View().Content)
	}
	wantOnScreen := func(texts ...string) {
		t.Helper()
		for _, text := range texts {
			if !strings.Contains(m.View().Content, text) {
				t.Errorf("want %q in\n%s", text, m.View().Content)
			}
		}
	}

	acted := []overview.RuleLine{{Text: "acted on h2", Detail: "restart()"}}
	o.Rules = []overview.Rule{{Name: "web/leak", When: "app.mem_bytes > 2GiB", Watches: "watches on h2 and h3", Outcomes: acted, Recent: acted}}
	m.Update(o)
	wantOnScreen("REFLEX", "web/leak  acted on h2; watches on h2 and h3")
	m.handleKey("enter")
	wantOnScreen("app.mem_bytes > 2GiB", "acted on h2: restart()", "web/leak is blocked on h3.", "h3 copy:web/2: is blocked: frozen (app.mem_bytes = 3 GiB)")
}
