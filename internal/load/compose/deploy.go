package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

func readDeploy(s *service, n *model.Node) {
	s.readKeys(n, "deploy.", composeKeyHandlers{
		"mode": readMode, "replicas": readReplicas,
		"resources": nestedKeysHandler("deploy.resources.", composeKeyHandlers{
			"limits":       nestedKeysHandler("deploy.resources.limits.", composeKeyHandlers{"cpus": readCPUs, "memory": readMemory}),
			"reservations": nestedKeysHandler("deploy.resources.reservations.", nil),
		}),
		"placement":      nestedKeysHandler("deploy.placement.", composeKeyHandlers{"constraints": readConstraints, "preferences": readPreferences}),
		"restart_policy": nestedKeysHandler("deploy.restart_policy.", composeKeyHandlers{"condition": nil}), // read by setRestartAndDeadlines
		"update_config": nestedKeysHandler("deploy.update_config.", composeKeyHandlers{
			"parallelism": readParallelism, "monitor": readUpdateMonitorPeriod, "failure_action": readFailureAction,
			"order": nil, // read by readUpdateOrder
		}),
	})
}

func readMode(s *service, n *model.Node) {
	switch n.Text {
	case "replicated":
	case "global":
		s.updateAppOrReportKey(n.Pos, "deploy.mode", func(a *intent.App) { a.PerHost = true })
	case "replicated-job":
		s.mustComplete = true
	default:
		s.reportDifference(n.Pos, "deploy.mode",
			"mode %s cannot be honoured: write global for a copy on each host, or replicated-job for one run in the mesh", quote(n.Text))
	}
}

func readReplicas(s *service, n *model.Node) {
	if count, ok := s.parseNumber(n); ok && count != 1 {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Count = &count })
	}
}

func readCPUs(s *service, n *model.Node) {
	cores, err := strconv.ParseFloat(n.Text, 64)
	if err != nil {
		s.reportDifference(n.Pos, n.Key, "%s: %s is not a number of cores such as 0.5", n.Key, quote(n.Text))
		return
	}
	s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Resources.CPULimit = cores })
}

func readMemory(s *service, n *model.Node) {
	if size, ok := s.parseSize(n.Pos, n.Key, n.Text); ok {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Resources.MemoryLimit = size })
	}
}

var constraintForm = lazyregexp.New(`^\s*([\w.-]+)\s*(==|!=)\s*([\w./:-]+)\s*$`)

func readConstraints(s *service, list *model.Node) {
	const key = "deploy.placement.constraints"
	for _, n := range list.All() {
		m := append(constraintForm().FindStringSubmatch(n.Text), "", "", "", "")
		label, isLabel := strings.CutPrefix(m[1], "node.labels.")
		rule := fmt.Sprintf("%s %s '%s'", label, m[2], m[3])
		compiled, err := expr.CompilePlacement(rule)
		switch {
		case isLabel && err == nil && slices.Equal(compiled.Labels(), []string{label}):
			s.updateAppOrReportKey(n.Pos, key, func(a *intent.App) { a.Place.Require = append(a.Place.Require, rule) })
		case m[1] == "node.role", m[1] == "node.platform.os":
			s.noteIgnored(m[1])
		case m[1] == "node.hostname" && m[2] == "==":
			s.updateAppOrReportKey(n.Pos, key, func(a *intent.App) { a.Place.Host = m[3] })
		default:
			s.reportDifference(n.Pos, key, "constraint %s cannot be honoured: give the hosts a label in agent.hcl, and write node.labels.NAME == VALUE", quote(n.Text))
		}
	}
}

func readPreferences(s *service, list *model.Node) {
	for _, n := range list.All() {
		label, isLabel := strings.CutPrefix(cmp.Or(n.Get("spread"), n).Text, "node.labels.")
		if !isLabel || s.app.Place.Spread != "" || s.updateAppIfValid(func(a *intent.App) { a.Place.Spread = label }) != nil {
			s.noteIgnored("deploy.placement.preferences")
		}
	}
}

func readParallelism(s *service, n *model.Node) {
	if count, ok := s.parseNumber(n); ok {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Update.Parallel = cmp.Or(count, intent.MaxCopies) }) // 0: all at once
	}
}

func readUpdateMonitorPeriod(s *service, n *model.Node) {
	if d, ok := s.parseDuration(n); ok {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) {
			if a.Update.HealthyFor = d; d > intent.Minute {
				a.Update.Deadline = d + 2*intent.Minute
			}
		})
	}
}

func readFailureAction(s *service, n *model.Node) {
	switch n.Text {
	case "rollback":
		s.app.Update.OnFailure = intent.OnFailureRollback
	case "pause":
		s.app.Update.OnFailure = intent.OnFailureHold
	default:
		s.note(n.Pos, "failure_action %s is left out: a failed update is rolled back, or held if it has changed data", quote(n.Text))
	}
}

// readUpdateOrder sets update.order. Docker never runs two containers of one name, so a new service with a container_name
// gets stop-first. An app that is already deployed without stop-first keeps its order.
func readUpdateOrder(s *service) {
	n := s.source.Get("deploy", "update_config", "order")
	order := n.String()
	gapless := s.deployed.Name != "" && s.deployed.Update.Order != intent.OrderStopFirst
	if order == "" && !s.source.Get("container_name").Empty() && !gapless {
		order = intent.OrderStopFirst
	}

	if order == "" || s.app.Update.Order != "" {
		return
	}
	if s.updateAppIfValid(func(a *intent.App) { a.Update.Order = order }) != nil && !n.Empty() {
		s.noteIgnored("deploy.update_config.order")
	}
}
