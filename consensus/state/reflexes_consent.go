package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// SensesOfRule returns the names of the senses that a reflex names, in its scope or in a condition.
func SensesOfRule(r intent.Reflex) []string {
	names := slices.Concat(expr.NamedSenses(r.When), expr.NamedSenses(r.Clear))
	if name, ok := strings.CutPrefix(r.Scope, "sense:"); ok {
		names = append(names, name)
	}
	return names
}

// FindNewRepairConsent returns the first declaration that would widen the consent of local_repair, as in "reflex redis".
// That is a new or changed rule with local_repair, or a new or changed sense with a command or match that such a rule reads.
// Only administrators may declare these.
func FindNewRepairConsent(s *State, intents intent.Intents) (declaration string, found bool) {
	declared := repairRules(intents.Reflexes, intents.Apps)
	for _, key := range slices.Sorted(maps.Keys(declared)) {
		if stored, exists := s.reflexByKey(key); !exists || !sameEncoding(stored, declared[key]) {
			return "reflex " + key, true
		}
	}

	var changed []string
	for _, sense := range intents.Senses {
		if stored, exists := s.Sense(sense.Name); sense.NeedsConsent() && (!exists || !sameEncoding(stored.Spec, sense)) {
			changed = append(changed, sense.Name)
		}
	}
	if len(changed) == 0 {
		return "", false
	}

	var apps []intent.App
	for a := range radix.Values(s.apps) {
		apps = append(apps, a.Spec)
	}
	stored := repairRules(reflexSpecs(s.reflexes), apps)
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		for _, name := range SensesOfRule(stored[key]) {
			if slices.Contains(changed, name) {
				return "sense " + name + " of reflex " + key, true
			}
		}
	}
	return "", false
}

// repairRules returns the rules that have local_repair, by their RuleKey.
func repairRules(reflexes []intent.Reflex, apps []intent.App) map[string]intent.Reflex {
	rules := map[string]intent.Reflex{}
	add := func(app string, list []intent.Reflex) {
		for _, r := range list {
			if r.LocalRepair {
				rules[RuleKey(app, r.Name)] = r
			}
		}
	}

	add("", reflexes)
	for _, a := range apps {
		add(a.Name, a.Reflexes)
	}
	return rules
}
