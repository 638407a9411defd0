package compose

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// gateTimeout is how long a copy waits for a condition of depends_on. Compose waits without a
// limit, and the default is too short for a first start of a database followed by a migration.
const gateTimeout = 5 * intent.Minute

// readDependencies converts depends_on to after. The reader has added the dependencies that links,
// volumes_from and network_mode imply.
func readDependencies(s *service) {
	for _, n := range s.source.Get("depends_on").All() {
		switch other := s.project.named[n.Key]; {
		case other == nil && n.Get("required").String() == "false":
		case other == nil:
			s.differ(n.Pos, "depends_on", "the dependency on %s cannot be honoured: the project has no such service", quote(n.Key))
		case other == s, s.needed && other.follows(s, map[*service]bool{}):
			s.differ(n.Pos, "depends_on", "the dependency on %s cannot be honoured: the services would wait for each other", quote(n.Key))
		case s.try(n.Pos, "depends_on", func(a *intent.App) { a.After = append(a.After, other.app.Name) }):
			s.after, other.needed = append(s.after, other), true
			switch n.Get("condition").String() {
			case "service_completed_successfully":
				s.gated, other.awaited = true, true
			case "service_healthy":
				s.gated, other.reached = true, true
			}
			if n.Get("restart").True() && s.source.Get("links").Empty() && s.app.Run.NetworkApp() == "" {
				s.ignore("depends_on.restart")
			}
		}
	}
}

// follows reports whether s is first, or starts after it.
func (s *service) follows(first *service, seen map[*service]bool) bool {
	if seen[s] {
		return false
	}
	seen[s] = true
	return s == first || slices.ContainsFunc(s.after, func(o *service) bool { return o.follows(first, seen) })
}

// finishLife decides how the app runs and ends, now that all other keys are read.
func finishLife(s *service) {
	readRestart(s)
	// A slow start that the healthcheck tolerates must not fail the update.
	full := s.app.WithDefaults()
	for _, c := range full.Checks {
		if need := c.Grace + intent.Duration(c.Failures)*c.Every + full.Update.HealthyFor; need > full.Update.Deadline {
			s.app.Update.Deadline = min(need, intent.MaxSpan)
		}
	}
	if s.gated {
		s.app.AfterTimeout = gateTimeout
		s.app.Update.Deadline = min(cmp.Or(s.app.Update.Deadline, full.Update.Deadline)+gateTimeout, intent.MaxSpan)
	}
}

// restartNode returns the restart policy of a service, or nil.
func restartNode(s *service) *model.Node {
	return cmp.Or(s.source.Get("deploy", "restart_policy", "condition"), s.source.Get("restart"))
}

var (
	neverPolicies  = []string{"no", "none", "false"}
	alwaysPolicies = []string{"always", "unless-stopped", "any"}
)

// readRestart chooses between a service and a job. A copy that fails is restarted under any policy.
func readRestart(s *service) {
	n := restartNode(s)
	at := cmp.Or(n, s.source).Pos
	policy, retries, _ := strings.Cut(n.String(), ":")
	if s.awaited || s.project.Earlier && looksLikeJob(s, policy) {
		s.try(at, "restart", func(a *intent.App) { a.Once = true })
	}
	switch limit, _ := strconv.Atoi(retries); {
	case slices.Contains(alwaysPolicies, policy):
	case policy != "" && policy != "on-failure" && !slices.Contains(neverPolicies, policy):
		s.differ(at, "restart", "restart %s is not a policy; write always, unless-stopped, on-failure or no", quote(n.Text))
	case !s.app.Once && !s.project.Earlier:
		s.try(at, "restart", func(a *intent.App) { a.Restart.On = intent.RestartOnFailure })
	case !s.app.Once:
	case slices.Contains(neverPolicies, policy):
		s.app.Restart.Never = true
	case limit > 0:
		s.try(at, "restart", func(a *intent.App) { a.Restart.Limit = limit })
	}
}

var jobName = pattern(`(^|-)(init|setup|bootstrap|seed|migrate|migrations?)(-|$)`)

// looksLikeJob reports whether earlier releases made a job of a service.
func looksLikeJob(s *service, policy string) bool {
	checked := slices.ContainsFunc(s.app.Checks, func(c intent.Check) bool { return c.Type == intent.CheckExec })
	switch {
	case slices.Contains(alwaysPolicies, policy), len(s.app.Ports) > 0, checked, s.reached, s.app.Copies() != 1:
		return false
	case jobName().MatchString(s.app.Name):
		return true
	case !slices.Contains(neverPolicies, policy), imagePort(s) > 0 && !s.ownCommand():
		return false
	}
	// An explicit "no" is a decision about this service if others are restarted.
	return slices.ContainsFunc(s.project.services, func(o *service) bool {
		return slices.Contains(alwaysPolicies, restartNode(o).String())
	})
}
