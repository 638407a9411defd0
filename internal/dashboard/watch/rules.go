package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// followRules reads the declared rules whenever the mesh has another revision, but at most once in a pollInterval.
func (w *watcher) followRules(ctx context.Context) {
	var revision uint64
	for known := false; awaitSignal(ctx, w.readRules); {
		in := w.input()
		if in.Fault != nil || known && in.Mesh.Revision == revision {
			continue
		}

		reading, cancel := context.WithTimeout(ctx, readTimeout)
		rules, err := w.client.Reflexes(reading)
		cancel()
		if revision, known = in.Mesh.Revision, err == nil; known && len(rules)+len(in.Rules) > 0 {
			w.update(func(in *overview.Input) { in.Rules = rules })
		}
		sleep.For(ctx, pollInterval(in))
	}
}

// RuleStates asks all hosts for the present state of one rule.
func RuleStates(ctx context.Context, mesh *client.Client, rule string) (overview.RuleStates, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	answer, err := mesh.ReflexesOfHosts(ctx, rule)
	if err != nil {
		return overview.RuleStates{}, err
	}
	return overview.DescribeRuleStates(rule, answer), nil
}
