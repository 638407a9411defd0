package api

import "github.com/ganglion-mesh/ganglion/reflexes"

// Describe sets two fields from the compiled rule: whether its actions are local or mesh-wide (Class), and its rate limit
// (Limit).
func (r *Reflex) Describe(rule *reflexes.Rule) {
	r.Class, r.Limit = rule.Class().String(), ""
	if limit := rule.Limit(); limit.N != 0 {
		r.Limit = limit.String()
	}
}
