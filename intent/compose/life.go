package compose

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// gateTimeout is how long a copy waits for a condition of depends_on. Compose waits without a
// limit, and the default is too short for a first start of a database followed by a migration.
const gateTimeout = 5 * intent.Minute

// finishLife decides how the app runs and ends, now that all other keys are read.
func finishLife(s *service) {
	if n := s.source.get("profiles"); !n.empty() {
		s.app.Count, s.app.PerHost = new(0), false
		s.note(n.line, "the service runs only in a profile, so the app has count = 0; raise it to run the app")
	} else {
		readRestart(s)
	}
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
func restartNode(s *service) *node {
	for _, n := range []*node{s.source.get("deploy").get("restart_policy").get("condition"), s.source.get("restart")} {
		if !n.empty() {
			return n
		}
	}
	return nil
}

var (
	neverPolicies  = []string{"no", "none", "false"}
	alwaysPolicies = []string{"always", "unless-stopped", "any"}
)

// readRestart chooses between a service and a job.
func readRestart(s *service) {
	text, line := "", s.source.line
	if n := restartNode(s); n != nil {
		given, ok := s.text(n, n.key)
		if line = n.line; ok {
			text = given
		}
	}
	policy, retries, _ := strings.Cut(text, ":")
	guessed := !s.awaited && looksLikeJob(s, policy)
	if s.awaited || guessed {
		s.try(line, "once = true", func(a *intent.App) { a.Once = true })
	}
	switch limit, _ := strconv.Atoi(retries); {
	case !s.app.Once && (policy == "" || slices.Contains(alwaysPolicies, policy)):
	case !s.app.Once:
		s.note(line, "restart %s is left out: a copy that exits is always restarted. For a program that runs to its end, write deploy: {mode: replicated-job}", quote(text))
	case slices.Contains(neverPolicies, policy):
		s.app.Restart.Never = true
	case policy == "on-failure" && limit > 0:
		s.try(line, "restart", func(a *intent.App) { a.Restart.Limit = limit })
	case policy != "" && policy != "on-failure":
		s.note(line, "restart %s is left out: a job is tried again after a failure, restart.limit (5) times, and not after a success", quote(text))
	}
	if guessed && s.app.Once {
		s.note(line, "the service seems to run to its end, so it becomes a job. If it keeps running, write restart: always")
	}
}

var jobName = pattern(`(^|-)(init|setup|bootstrap|seed|migrate|migrations?)(-|$)`)

// looksLikeJob reports whether a service is meant to exit. The policy alone does not show that:
// "no" is the default of Compose, and many servers have on-failure.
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
		n := restartNode(o)
		return n != nil && slices.Contains(alwaysPolicies, n.text)
	})
}
