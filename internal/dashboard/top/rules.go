package top

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
)

var ruleColumns = []string{"REFLEX", "STATE"}

func ruleRow(r overview.Rule) row {
	var outcomes []string
	for _, l := range r.Outcomes {
		outcomes = append(outcomes, l.Text)
	}
	details := []string{"When:  " + r.When, "Act:   " + r.Act}
	if r.Stage != "" {
		details = append(details, "Stage: "+r.Stage)
	}
	if len(r.Recent) > 0 {
		details = append(details, "", "Last actions:")
	}
	for _, l := range r.Recent {
		details = append(details, "  "+formatTime(l.Time)+"  "+l.Text+": "+l.Detail)
	}
	return row{
		section: sectionRules, key: "rule " + r.Name, level: r.Level, rule: r.Name, title: "Reflex " + r.Name,
		cells: []string{r.Name, strings.Join(append(outcomes, r.Watches), "; ")}, details: slices.Clip(append(details, "")),
	}
}

// renderRulesSection returns an empty block for a mesh without rules.
func (m *model) renderRulesSection() block {
	if len(m.mesh.Rules) == 0 {
		return block{}
	}
	return m.renderTableSection(sectionRules, ruleColumns)
}

func formatRuleStates(states overview.RuleStates) []string {
	lines := []string{states.Text}
	for _, t := range states.Targets {
		text := "  " + strings.TrimSpace(t.Host+" "+t.Target) + ": " + string(t.State)
		if t.Why != "" {
			text += ": " + t.Why
		}
		lines = append(lines, text+" ("+cmp.Or(t.Values, "no values")+")")
	}
	return lines
}
