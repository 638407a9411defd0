package subjects

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

func TestFilterMatchesEventTypesAndSubjects(t *testing.T) {
	app := events.Event{Type: events.TypePrefix + "app.started", Subject: "app/web/2"}
	host := events.Event{Type: events.TypePrefix + "host.failed", Subject: "host/n3"}
	for _, c := range []struct {
		pattern   string
		app, host bool
	}{
		{"", true, true}, {">", true, true}, {"app.web.>", true, false}, {"app.*.*.started", true, false},
		{"app.web.2.exited", false, false}, {"*.*.failed", false, true}, {"*.*.*.*", true, false},
		{"app.>", true, false}, {"app.web.2.started", true, false}, {"app.we.>", false, false},
		{"host.n3.failed", false, true}, {"*.n3.>", false, true},
	} {
		f, err := CompileFilter(c.pattern)
		if err != nil || f.Match(app) != c.app || f.Match(host) != c.host || f.String() != c.pattern {
			t.Errorf("%q: app %v host %v, %v; want %v %v", c.pattern, f.Match(app), f.Match(host), err, c.app, c.host)
		}
	}
	for _, p := range []string{".", "app..>", "app.web", "app.web.2.started.>", "App.web.>", "nope.>", "app.>.x",
		"app.we*.>", "app.web. 2.ready", "app/web/2", "host.*.exited", ">>", "app.web.2.", "ganglion.main.app.>"} {
		if f, err := CompileFilter(p); err == nil || !strings.Contains(err.Error(), "parse filter") {
			t.Errorf("%q compiles to %v, %v", p, f, err)
		}
	}
}

// A filter and NATS agree on what a pattern means, on any input.
func FuzzFilter(f *testing.F) {
	for _, s := range []string{"app.web.>", ">", "*", "...", "host.*.failed", "\x00"} {
		f.Add(s)
	}
	e := events.Event{Type: events.TypePrefix + "app.started", Subject: "app/web/2"}
	f.Fuzz(func(t *testing.T, pattern string) {
		fl, err := CompileFilter(pattern)
		if err == nil && fl.Match(e) != naturalMatch(pattern, "app.web.2.started") {
			t.Errorf("%q: %v", pattern, fl.Match(e))
		}
	})
}

// naturalMatch is a second, recursive reading of NATS's rules.
func naturalMatch(pattern, subject string) bool {
	if pattern == "" || pattern == ">" {
		return true
	}
	p, pr, pm := strings.Cut(pattern, ".")
	s, sr, sm := strings.Cut(subject, ".")
	if p != "*" && p != s {
		return false
	}
	if !pm || !sm {
		return pm == sm
	}
	return naturalMatch(pr, sr)
}

func ExampleCompileFilter() {
	f, _ := CompileFilter("app.web.>")
	fmt.Println(f.Match(events.Event{Type: "dev.ganglion.app.ready", Subject: "app/web/1"}))
	_, err := CompileFilter("app.web")
	fmt.Println(err)
	// Output:
	// true
	// parse filter "app.web": no event has such a subject; write for example app.web.> or host.*.failed
}
