package planner

import (
	"errors"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func httpChecked(c intent.Check) intent.App {
	c.Type = intent.CheckHTTP
	return NewApp("web", 1, func(a *intent.App) { a.Ports, a.Checks = map[string]intent.Port{"http": {}}, []intent.Check{c} })
}

func TestHostOfAnOlderReleaseLacksNewerContainerSettings(t *testing.T) {
	for want, run := range map[string]intent.Run{
		"":              {Network: intent.NetworkHost, Seccomp: intent.SeccompUnconfined},
		"run.network":   {Network: intent.NetworkNone},
		"run.hostname":  {Hostname: "a"},
		"run.init":      {Init: true},
		"run.seccomp":   {Seccomp: intent.SeccompDefault},
		"run.tmpfs":     {Tmpfs: []intent.Tmpfs{{Path: "/run"}}},
		"run.shm_size":  {ShmSize: intent.GiB},
		"run.sysctls":   {Sysctls: map[string]string{"kernel.shmmax": "1"}},
		"run.read_only": {ReadOnly: true},
	} {
		run.Image = "web"
		spec := intent.App{Name: "web", Run: run}.WithDefaults()
		if before, now := (HostObs{LevelsBehind: Level - ImageLevel}).UnknownFeature(spec), (HostObs{}).UnknownFeature(spec); before != want || now != "" {
			t.Errorf("%+v: the earlier release lacks %q, this one %q; want %q", run, before, now, want)
		}
	}
}

func TestAppsWithNewerFieldsAvoidAgentsBelowMeshLevel4(t *testing.T) {
	for name, c := range map[string]struct {
		spec  intent.App
		needs bool
	}{
		"defaults": {httpChecked(intent.Check{Scheme: intent.SchemeHTTP, Headers: map[string]string{}, Status: []int{}}), false},
		"scheme":   {httpChecked(intent.Check{Scheme: intent.SchemeHTTPS}), true},
		"headers":  {httpChecked(intent.Check{Headers: map[string]string{"Host": "a"}}), true},
		"status":   {httpChecked(intent.Check{Status: []int{401}}), true},
		"timeout":  {once("job", func(a *intent.App) { a.Run.Timeout = intent.Hour }), true},
		"umask":    {NewApp("web", 1, func(a *intent.App) { a.Run.Umask = "0027" }), true},
		"files":    {NewApp("web", 1, func(a *intent.App) { a.Run.OpenFiles = 4096 }), true},
		"run dir":  {NewApp("web", 1, func(a *intent.App) { a.Run.RuntimeDir = "web" }), true},
		"literal":  {NewApp("web", 1, func(a *intent.App) { a.Run.Command = []string{"/bin/sh", "-c", intent.Literal("echo ${HOME}")} }), true},
	} {
		put := Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{c.spec}}, Literal: c.spec.HasLiteral()}}
		if before, now := ThisRelease().CheckCommand(put, 3),
			ThisRelease().CheckCommand(put, 4); errors.As(before, new(*FeatureTooNewError)) != c.needs || now != nil {
			t.Errorf("%s: at level 3: %v; at level 4: %v", name, before, now)
		}
		w := newJobWorld(t, "h1")
		earlier := w.obs["h1"]
		earlier.LevelsBehind = Level - 3
		w.obs["h1"] = earlier
		w.Must(put)
		w.settle()
		if cp := w.status(c.spec.Name).Copies[0]; (cp.Host == "") != c.needs || strings.Contains(cp.Why, "earlier release") != c.needs {
			t.Errorf("%s: %+v", name, cp)
		}
	}
}
