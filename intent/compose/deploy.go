package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/expr"
)

func readDeploy(s *service, n *node) {
	below := func(prefix string, known readers) func(*service, *node) {
		return func(s *service, n *node) { s.read(n, prefix, known) }
	}
	s.read(n, "deploy.", readers{
		"mode": readMode, "replicas": readReplicas,
		"resources": below("deploy.resources.", readers{
			"limits": below("deploy.resources.limits.", readers{"cpus": readCPUs, "memory": readMemory}),
		}),
		"placement":      below("deploy.placement.", readers{"constraints": readConstraints, "preferences": readPreferences}),
		"restart_policy": below("deploy.restart_policy.", readers{"condition": nil}), // finishLife
		"update_config": below("deploy.update_config.", readers{
			"parallelism": readParallelism, "monitor": readMonitor, "failure_action": readFailureAction, "order": readOrder,
		}),
	})
}

func readMode(s *service, n *node) {
	switch mode, ok := s.text(n, n.key); {
	case !ok || mode == "replicated":
	case mode == "global":
		s.try(n.line, n.key, func(a *intent.App) { a.PerHost = true })
	case mode == "replicated-job":
		s.awaited = true
	default:
		s.note(n.line, "mode %s is left out: write per_host = true for a copy on each host, or once = true for one run in the mesh", quote(mode))
	}
}

func readReplicas(s *service, n *node) {
	if count, ok := s.number(n); ok && count != 1 {
		s.try(n.line, n.key, func(a *intent.App) { a.Count = &count })
	}
}

func readCPUs(s *service, n *node) {
	text, ok := s.text(n, n.key)
	cores, err := strconv.ParseFloat(text, 64)
	switch {
	case !ok:
	case err != nil:
		s.note(n.line, "%s is left out: %s is not a number of cores such as 0.5", n.key, quote(text))
	case s.try(n.line, n.key, func(a *intent.App) { a.Resources.CPU = cores }) && cores > 0:
		s.note(n.line, "%s is also a reservation: a copy runs only on a host that has so much free", n.key)
	}
}

var sizeForm = pattern(`^([0-9.]+) ?(?:([kmgt])i?)?b?$`)

// readMemory converts a size of Compose, whose units are all powers of 1024.
func readMemory(s *service, n *node) {
	text, ok := s.text(n, n.key)
	if !ok {
		return
	}
	var size intent.Bytes
	m := sizeForm().FindStringSubmatch(strings.ToLower(text))
	if m != nil && m[2] != "" {
		m[1] += strings.ToUpper(m[2]) + "iB"
	}
	switch {
	case m == nil || size.UnmarshalText([]byte(m[1])) != nil:
		s.note(n.line, "%s is left out: %s is not a size such as 512m or 2g", n.key, quote(text))
	case s.try(n.line, n.key, func(a *intent.App) { a.Resources.Memory = size }) && size > 0:
		s.note(n.line, "%s is also a reservation: a copy runs only on a host that has so much free", n.key)
	}
}

var labelConstraint = pattern(`^\s*node\.labels\.([A-Za-z_]\w*)\s*(==|!=)\s*([\w./:-]+)\s*$`)

func readConstraints(s *service, list *node) {
	for _, n := range list.list() {
		text, ok := s.text(n, "a constraint")
		if !ok || s.full() {
			continue
		}
		if m := labelConstraint().FindStringSubmatch(text); m != nil {
			rule := fmt.Sprintf("%s %s '%s'", m[1], m[2], m[3])
			if p, err := expr.CompilePlacement(rule); err == nil && slices.Equal(p.Labels(), m[1:2]) {
				s.try(n.line, "a constraint", func(a *intent.App) { a.Place.Require = append(a.Place.Require, rule) })
				continue
			}
		}
		s.note(n.line, `constraint %s is left out: give the hosts a label in agent.hcl, and write place { require = ["LABEL == 'VALUE'"] }`, quote(text))
	}
}

func readPreferences(s *service, list *node) {
	for _, n := range list.list() {
		text, ok := s.text(cmp.Or(n.get("spread"), n), "a preference")
		switch label, isLabel := strings.CutPrefix(text, "node.labels."); {
		case !ok:
		case !isLabel || s.app.Place.Spread != "":
			s.note(n.line, "preference %s is left out: copies spread over one label", quote(text))
		default:
			s.try(n.line, "a preference", func(a *intent.App) { a.Place.Spread = label })
		}
	}
}

func readParallelism(s *service, n *node) {
	if count, ok := s.number(n); ok {
		s.try(n.line, n.key, func(a *intent.App) { a.Update.Parallel = cmp.Or(count, intent.MaxCopies) }) // 0: all at once
	}
}

func readMonitor(s *service, n *node) {
	if d, ok := s.span(n); ok {
		s.try(n.line, n.key, func(a *intent.App) {
			if a.Update.HealthyFor = d; d > intent.Minute {
				a.Update.Deadline = d + 2*intent.Minute
			}
		})
	}
}

func readFailureAction(s *service, n *node) {
	switch action, ok := s.text(n, n.key); {
	case !ok || action == "rollback":
	case action == "pause":
		s.app.Update.OnFailure = intent.OnFailureHold
	default:
		s.note(n.line, `failure_action %s is left out: a failed update is rolled back; on_failure = "forward" goes on when the failed copy is well`, quote(action))
	}
}

func readOrder(s *service, n *node) {
	if order, ok := s.text(n, n.key); ok && order != "start-first" {
		s.note(n.line, "order %s is left out: a new copy starts before the old one stops, unless the app has a volume or singleton = true", quote(order))
	}
}
