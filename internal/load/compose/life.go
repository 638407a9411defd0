package compose

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// dependencyTimeout is how long a copy waits for a condition of depends_on. Compose waits without a limit, and the
// default after_timeout is too short for the first start of a database followed by a migration.
const dependencyTimeout = 5 * intent.Minute

// readDependencies converts depends_on to App.After. Package model has already added the dependencies that links,
// volumes_from and network_mode imply.
func readDependencies(s *service) {
	for _, n := range s.source.Get("depends_on").All() {
		switch other := s.project.serviceByName[n.Key]; {
		case other == nil && n.Get("required").String() == "false":
		case other == nil:
			s.reportDifference(n.Pos, "depends_on", "the dependency on %s cannot be honoured: the project has no such service", quote(n.Key))
		case other == s, s.isNeeded && other.startsAfter(s, map[*service]bool{}):
			s.reportDifference(n.Pos, "depends_on", "the dependency on %s cannot be honoured: the services would wait for each other", quote(n.Key))
		case s.updateAppOrReportKey(n.Pos, "depends_on", func(a *intent.App) { a.After = append(a.After, other.app.Name) }):
			s.after, other.isNeeded = append(s.after, other), true
			switch n.Get("condition").String() {
			case "service_completed_successfully":
				s.waitsForCondition, other.mustComplete = true, true
			case "service_healthy":
				s.waitsForCondition, other.isReached = true, true
			}
			if n.Get("restart").True() && s.source.Get("links").Empty() && s.app.Run.NetworkApp() == "" {
				s.noteIgnored("depends_on.restart")
			}
		}
	}
}

// startsAfter reports whether s depends on the given service, directly or indirectly, or is that service.
func (s *service) startsAfter(first *service, seen map[*service]bool) bool {
	if seen[s] {
		return false
	}
	seen[s] = true
	return s == first || slices.ContainsFunc(s.after, func(o *service) bool { return o.startsAfter(first, seen) })
}

// setRestartAndDeadlines sets the app's restart policy, update deadline and dependency timeout. It needs the results of all
// other keys.
func setRestartAndDeadlines(s *service) {
	readRestart(s)

	// A slow start that the healthcheck tolerates must not fail the update.
	full := s.app.WithDefaults()
	for _, c := range full.Checks {
		if need := c.Grace + intent.Duration(c.Failures)*c.Every + full.Update.HealthyFor; need > full.Update.Deadline {
			s.app.Update.Deadline = min(need, intent.MaxSpan)
		}
	}

	if s.waitsForCondition {
		s.app.AfterTimeout = dependencyTimeout
		s.app.Update.Deadline = min(cmp.Or(s.app.Update.Deadline, full.Update.Deadline)+dependencyTimeout, intent.MaxSpan)
	}
}

// restartPolicyNode returns the restart policy of a service, or nil.
func restartPolicyNode(s *service) *model.Node {
	return cmp.Or(s.source.Get("deploy", "restart_policy", "condition"), s.source.Get("restart"))
}

var (
	neverPolicies  = []string{"no", "none", "false"}
	alwaysPolicies = []string{"always", "unless-stopped", "any"}
)

// readRestart converts the restart policy, and decides whether the app is long-running or a job. Without a policy, a
// failed copy of a long-running app is restarted.
func readRestart(s *service) {
	n := restartPolicyNode(s)
	at := cmp.Or(n, s.source).Pos
	policy, retries, _ := strings.Cut(n.String(), ":")
	if s.mustComplete {
		s.updateAppOrReportKey(at, "restart", func(a *intent.App) { a.Once = true })
	}
	if when := s.source.Get(model.Extension, "schedule"); when != nil {
		s.updateAppOrRecordError(when, func(a *intent.App) { a.Schedule = when.Text })
	}

	job := s.app.Once || s.app.Schedule != ""
	switch limit, _ := strconv.Atoi(retries); {
	case slices.Contains(alwaysPolicies, policy):
	case policy != "" && policy != "on-failure" && !slices.Contains(neverPolicies, policy):
		s.reportDifference(at, "restart", "restart %s is not a policy; write always, unless-stopped, on-failure or no", quote(n.Text))
	case !job:
		// On is set for "no" too, because it is part of the version of an app that an earlier release has deployed.
		never := slices.Contains(neverPolicies, policy) && !s.project.BelowWriter
		s.updateAppOrReportKey(at, "restart", func(a *intent.App) { a.Restart.On, a.Restart.Never = intent.RestartOnFailure, never })
	case slices.Contains(neverPolicies, policy):
		s.app.Restart.Never = true
	case limit > 0:
		s.updateAppOrReportKey(at, "restart", func(a *intent.App) { a.Restart.Limit = limit })
	}
}

// readLifeExtension applies the keys of a service's x-ganglion that say when its copies start and how they stop.
func readLifeExtension(s *service) {
	extension := s.source.Get(model.Extension)
	if n, restart := extension.Get("restart"), s.app.Restart; n != nil && decodeBlock(s.project, n, &restart) {
		s.updateAppOrRecordError(n, func(a *intent.App) { a.Restart = restart })
	}
	if n, stop := extension.Get("stop"), s.app.Stop; n != nil && decodeBlock(s.project, n, &stop) {
		s.updateAppOrRecordError(n, func(a *intent.App) { a.Stop = stop })
	}

	var waits struct {
		WaitFor  []string        `json:"wait_for"`
		MaxDelay intent.Duration `json:"max_delay" hcl:",nonzero"`
	}
	for _, n := range []*model.Node{extension.Get("wait_for"), extension.Get("max_delay")} {
		if n != nil && decodeBlock(s.project, &model.Node{Pos: n.Pos, Key: n.Key, Entries: []*model.Node{n}}, &waits) {
			s.updateAppOrRecordError(n, func(a *intent.App) { a.WaitFor, a.MaxDelay = waits.WaitFor, waits.MaxDelay })
		}
	}
}
