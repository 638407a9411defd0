package compose

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// readHealthcheck converts a healthcheck to an exec check with the defaults of Compose. As in Compose, an unhealthy
// copy is not restarted.
func readHealthcheck(s *service, n *model.Node) {
	test := n.Get("test").All()
	check := intent.Check{Type: intent.CheckExec, Every: 30 * intent.Second, Timeout: 30 * intent.Second, Failures: 3, Live: new(false)}
	switch {
	case n.Get("disable").True(), len(test) > 0 && test[0].Text == "NONE":
		s.app.Checks = []intent.Check{{Type: intent.CheckProcess}} // without any check, the app would inherit the image's HEALTHCHECK
		return
	case len(test) == 0:
		if slices.ContainsFunc(n.Entries, func(e *model.Node) bool { return e.Key != "disable" }) {
			s.note(n.Pos, "healthcheck has no test, so the image's check applies with its own times")
		}
		return
	case len(test) > 1 && test[0].Text == "CMD":
	case len(test) > 1 && test[0].Text == "CMD-SHELL":
		check.Command = []string{"/bin/sh", "-c"}
	default:
		s.reportDifference(n.Pos, n.Key, `healthcheck cannot be used: write test: ["CMD", PROGRAM, …] or ["CMD-SHELL", SCRIPT]`)
		return
	}
	check.Command = append(check.Command, s.convertWords(test[1:])...)

	span := func(into *intent.Duration) composeKeyHandler {
		return func(s *service, n *model.Node) {
			if d, ok := s.parseDuration(n); ok && d > intent.Millisecond { // 0s selects the default in Compose too
				*into = d
			}
		}
	}
	s.readKeys(n, "healthcheck.", composeKeyHandlers{
		"test": nil, "disable": nil,
		"interval": span(&check.Every), "timeout": span(&check.Timeout), "start_period": span(&check.Grace),
		"retries": func(s *service, n *model.Node) {
			if retries, ok := s.parseNumber(n); ok && retries > 0 {
				check.Failures = retries
			}
		},
	})

	s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Checks = []intent.Check{check} })
}
