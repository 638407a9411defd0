package compose

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// readHealthcheck declares an exec check with the defaults of Compose, which restarts no
// unhealthy container.
func readHealthcheck(s *service, n *node) {
	if off := n.get("disable"); off != nil {
		if text, ok := s.text(off, n.key); !ok || strings.EqualFold(text, "true") {
			return
		}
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
		s.note(healthcheck.line, "healthcheck is left out: only the image has its test; declare a check")
		return nil
	}
	if test.scalar {
		test = &node{line: test.line, items: []*node{{scalar: true, text: "CMD-SHELL"}, test}}
	}
	argv, lacks := words(s, test)
	switch {
	case argv[0] == "NONE":
		return nil
	case len(argv) > 1 && argv[0] == "CMD":
		argv = argv[1:]
	case len(argv) > 1 && argv[0] == "CMD-SHELL":
		argv = append([]string{"/bin/sh", "-c"}, argv[1:]...)
	default:
		lacks = `write test: ["CMD", PROGRAM, …] or ["CMD-SHELL", SCRIPT]`
	}
	if lacks != "" {
		s.note(test.line, "healthcheck is left out: %s", lacks)
		return nil
	}
	return argv
}

// linkCheck reports the services that a check names. It rewrites none: a service address leads only
// to ready copies, so a check that asked its own app there would never pass.
func linkCheck(s *service) {
	for _, check := range s.app.Checks {
		for _, word := range check.Command[1:] {
			for _, a := range addresses(s.project, word) {
				if a.url || a.port > 0 {
					s.note(s.source.get("healthcheck").line, "healthcheck names the host %s, which does not resolve: write localhost for the copy itself", quote(a.host))
				}
			}
		}
	}
}
