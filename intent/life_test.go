package intent

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestValidateLifecycleOfAnImageApp(t *testing.T) {
	secret := func(a *App, onChange string) { a.Secrets = map[string]Secret{"pw": {OnChange: onChange}} }
	for name, c := range map[string]struct {
		change  func(*App)
		refusal string
	}{
		"plain": {change: func(a *App) { a.Run.Env = map[string]string{"a.b": "1"} }},
		"names of Docker": {change: func(a *App) {
			a.Run.Env = map[string]string{"my-key": "", "A:B": "", "2FA": "", "PORT_HTTP": "", "STATE_DIR": ""}
		}},
		"without an image": {refusal: "run.env.my-key", change: func(a *App) { a.Run = Run{Command: []string{"x"}, Env: map[string]string{"my-key": ""}} }},
		"reserved name":    {refusal: "set by the agent", change: func(a *App) { a.Run.Env = map[string]string{"GANGLION_APP": ""} }},
		"equals sign":      {refusal: "not the name", change: func(a *App) { a.Run.Env = map[string]string{"A=B": ""} }},
		"escape":           {refusal: "not the name", change: func(a *App) { a.Run.Env = map[string]string{"A\x1b": ""} }},
		"real-time signal": {change: func(a *App) { a.Stop.Signal = "SIGRTMIN+3" }},
		"no such signal":   {refusal: "stop.signal", change: func(a *App) { a.Stop.Signal = "SIGRTMIN+31" }},
		"value":            {change: func(a *App) { secret(a, ""); a.Run.Args = []string{SecretValue("pw")} }},
		"value and signal": {refusal: "a signal cannot", change: func(a *App) { secret(a, OnChangeSignal); a.Run.Args = []string{SecretValue("pw")} }},
		"secret program":   {refusal: "cannot be secret", change: func(a *App) { secret(a, ""); a.Run.Command = []string{SecretValue("pw")} }},
		"restart.on":       {refusal: `did you mean "failure"`, change: func(a *App) { a.Restart.On = "failures" }},
		"ending singleton": {refusal: "restart.on", change: func(a *App) { a.Restart.On, a.Singleton = RestartOnFailure, true }},
		"low limit":        {refusal: "memory_limit", change: func(a *App) { a.Resources = Resources{Memory: GiB, MemoryLimit: MiB} }},
		"restrictions": {change: func(a *App) {
			a.Run.DropCapabilities, a.Run.Groups, a.Run.Ulimits = []string{"all", "CAP_KILL"},
				[]string{"audio", "44"}, map[string]string{"memlock": "-1", "nproc": "5:unlimited"}
		}},
		"no such capability": {refusal: `did you mean "KILL"`, change: func(a *App) { a.Run.DropCapabilities = []string{"KIL"} }},
		"soft above hard":    {refusal: "ulimits.core", change: func(a *App) { a.Run.Ulimits = map[string]string{"core": "2:1"} }},
		"nofile twice":       {refusal: "keep one", change: func(a *App) { a.Run.Ulimits, a.Run.OpenFiles = map[string]string{"nofile": "200"}, 200 }},
	} {
		a := App{Name: "web", Run: Run{Image: "web"}}
		c.change(&a)
		if err := a.Validate(); c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal)) || c.refusal == "" && err != nil {
			t.Errorf("%s: error %v, want %q", name, err, c.refusal)
		}
	}
}

func TestRestartOnIsPartOfVersion(t *testing.T) {
	version := func(on string) string { return App{Restart: Restart{On: on}}.Version() }
	if version(RestartOnExit) != version("") || version(RestartOnFailure) == version("") {
		t.Errorf("versions: default %s, exit %s, failure %s", version(""), version(RestartOnExit), version(RestartOnFailure))
	}
}

func FuzzStopSignal(f *testing.F) {
	for s, want := range map[string]int{"term": 15, "SIGPWR": 30, "rtmin+3": 37, "37": 37, "SIGRTMAX-1": 63, "SIGRTMAX-31": 0, "19": 0, "0": 0, "": 0, "SIG9": 0} {
		if _, got := syntax.StopSignal(s); got != want {
			f.Errorf("StopSignal(%q) = %d, want %d", s, got, want)
		}
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		name, n := syntax.StopSignal(s)
		if again, m := syntax.StopSignal(name); again != name || m != n || n < 0 || n > syntax.SigRTMax {
			t.Errorf("%q is %s (%d), and that is %s (%d)", s, name, n, again, m)
		}
	})
}

func FuzzParseUlimit(f *testing.F) {
	f.Add("memlock", "-1")
	f.Add("nofile", "1024:4096")
	f.Fuzz(func(t *testing.T, name, value string) {
		if u, err := syntax.ParseUlimit(name, value); err == nil && (u.Soft > u.Hard || syntax.Ulimits[u.Resource] != name) {
			t.Errorf("%s = %q is %+v", name, value, u)
		}
	})
}
