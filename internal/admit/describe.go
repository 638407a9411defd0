package admit

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// DescribeReflex sets two fields from the compiled rule: whether its actions are local or mesh-wide (Class), and its rate limit
// (Limit).
func DescribeReflex(r *api.Reflex, rule *reflexes.Rule) {
	r.Class, r.Limit = rule.Class().String(), ""
	if limit := rule.Limit(); limit.N != 0 {
		r.Limit = limit.String()
	}
}
