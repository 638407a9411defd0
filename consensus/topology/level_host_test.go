package topology

import (
	"errors"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func httpChecked(c intent.Check) intent.App {
	c.Type = intent.CheckHTTP
	return app("web", 1, func(a *intent.App) { a.Ports, a.Checks = map[string]intent.Port{"http": {}}, []intent.Check{c} })
}

func TestFieldsOfLevel4AvoidEarlierReleases(t *testing.T) {
	for name, c := range map[string]struct {
		spec  intent.App
		needs bool
	}{
		"defaults": {httpChecked(intent.Check{Scheme: intent.SchemeHTTP, Headers: map[string]string{}, Status: []int{}}), false},
		"scheme":   {httpChecked(intent.Check{Scheme: intent.SchemeHTTPS}), true},
		"headers":  {httpChecked(intent.Check{Headers: map[string]string{"Host": "a"}}), true},
		"status":   {httpChecked(intent.Check{Status: []int{401}}), true},
		"timeout":  {once("job", func(a *intent.App) { a.Run.Timeout = intent.Hour }), true},
		"umask":    {app("web", 1, func(a *intent.App) { a.Run.Umask = "0027" }), true},
		"files":    {app("web", 1, func(a *intent.App) { a.Run.OpenFiles = 4096 }), true},
		"run dir":  {app("web", 1, func(a *intent.App) { a.Run.RuntimeDir = "web" }), true},
		"literal":  {app("web", 1, func(a *intent.App) { a.Run.Command = []string{"/bin/sh", "-c", intent.Literal("echo ${HOME}")} }), true},
	} {
		put := Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{c.spec}}, Literal: c.spec.HasLiteral()}}
		if before, now := ThisRelease().Fits(put, 3), ThisRelease().Fits(put, 4); errors.As(before, new(*AboveLevelError)) != c.needs || now != nil {
			t.Errorf("%s: at level 3: %v; at level 4: %v", name, before, now)
		}
		w := newJobWorld(t, "h1")
		earlier := w.obs["h1"]
		earlier.LevelsBehind = Level - 3
		w.obs["h1"] = earlier
		w.must(put)
		w.settle()
		if cp := w.status(c.spec.Name).Copies[0]; (cp.Host == "") != c.needs || strings.Contains(cp.Why, "earlier release") != c.needs {
			t.Errorf("%s: %+v", name, cp)
		}
	}
}

// A host knows a feature from the feature's own level on.
func TestUnknownFeature(t *testing.T) {
	for _, c := range []struct {
		spec  intent.App
		level uint
		name  string
	}{
		{intent.App{Volumes: map[string]intent.Volume{"data": {}}}, 1, "volumes"},
		{intent.App{Run: intent.Run{Timeout: intent.Hour}}, 4, "run.timeout"},
		{intent.App{Checks: []intent.Check{{}, {Status: []int{401}}}}, 4, "scheme, headers or status of a check"},
		{intent.App{Restart: intent.Restart{Never: true}}, 4, "restart.limit = 0"},
		{intent.App{Run: intent.Run{Command: []string{intent.Literal("${HOME}")}}}, 4, "literal ${"},
		{intent.App{Secrets: map[string]intent.Secret{"pw": {}}}, 5, "secrets"},
	} {
		at, below := HostObs{LevelsBehind: Level - c.level}, HostObs{LevelsBehind: Level - c.level + 1}
		if at, below := at.UnknownFeature(c.spec), below.UnknownFeature(c.spec); at != "" || below != c.name {
			t.Errorf("%s: unknown at level %d: %q; below it: %q", c.name, c.level, at, below)
		}
	}
}
