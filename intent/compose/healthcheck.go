package compose

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// readHealthcheck declares an exec check with the defaults of Compose, which restarts no
// unhealthy container.
func readHealthcheck(s *service, n *node) {
	off, test := n.get("disable"), n.get("test").list()
	if !off.empty() && s.flag(off) || len(test) > 0 && test[0].text == "NONE" {
		s.app.Checks = []intent.Check{{Type: intent.CheckProcess}} // an app without a check gets the image's
		return
	}
	check := intent.Check{Type: intent.CheckExec, Every: 30 * intent.Second, Timeout: 30 * intent.Second, Failures: 3, Live: new(false)}
	if check.Command = checkCommand(s, n); check.Command == nil {
		return
	}
	span := func(into *intent.Duration) func(*service, *node) {
		return func(s *service, n *node) {
			if d, ok := s.span(n); ok && d > intent.Millisecond { // 0s selects the default in Compose too
				*into = d
			}
		}
	}
	s.read(n, "healthcheck.", readers{
		"test": nil, "disable": nil,
		"interval": span(&check.Every), "timeout": span(&check.Timeout), "start_period": span(&check.Grace),
		"retries": func(s *service, n *node) {
			if retries, ok := s.number(n); ok && retries > 0 {
				check.Failures = retries
			}
		},
	})
	s.try(n.line, n.key, func(a *intent.App) { a.Checks = []intent.Check{check} })
}

// checkCommand returns the command of a healthcheck, or nil.
func checkCommand(s *service, healthcheck *node) []string {
	test := healthcheck.get("test")
	if test.empty() {
		if slices.ContainsFunc(healthcheck.entries, func(e *node) bool { return e.key != "disable" }) {
			s.note(healthcheck.line, "healthcheck is left out: it has no test, so the image's check applies with its own times")
		}
		return nil
	}
	if test.scalar {
		test = &node{line: test.line, items: []*node{{scalar: true, text: "CMD-SHELL"}, test}}
	}
	argv, whole := words(s, test)
	switch {
	case len(argv) > 1 && argv[0] == "CMD":
		argv = argv[1:]
	case len(argv) > 1 && argv[0] == "CMD-SHELL":
		argv = append([]string{"/bin/sh", "-c"}, argv[1:]...)
	default:
		whole.lacks = `write test: ["CMD", PROGRAM, …] or ["CMD-SHELL", SCRIPT]`
	}
	if report := s.use(test.line, whole); whole.lacks != "" {
		report(test.line, "healthcheck is left out: %s", whole.lacks)
		return nil
	}
	return argv
}

// linkCheck replaces the service's own name in its check by localhost. A service address leads only
// to ready copies, so a check that asked its own app there would never pass.
func linkCheck(s *service) {
	for _, check := range s.app.Checks {
		for i := 1; i < len(check.Command); i++ {
			var out strings.Builder
			word, done := check.Command[i], 0
			for _, a := range addresses(s.project, check.Command[i-1], word) {
				switch owners := s.project.hosts[a.host]; {
				case !a.url && !a.option && a.port == 0:
				case slices.Contains(owners, s):
					out.WriteString(word[done:a.from] + "localhost")
					done = a.from + len(a.host)
				default:
					s.note(s.source.get("healthcheck").line, "healthcheck has the name %s, which does not resolve: write %s", quote(a.host), meshName(owners[0]))
				}
			}
			check.Command[i] = out.String() + word[done:]
		}
	}
}
