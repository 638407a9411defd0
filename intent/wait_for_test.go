package intent

import (
	"strings"
	"testing"
)

func TestSettingsOfACopysLifeAreValidated(t *testing.T) {
	for want, change := range map[string]func(*App){
		"":                              func(a *App) { a.WaitFor = []string{"/mnt/a b", `mnt-a\x2db.mount`, "wg-quick@wg0.service"} },
		`"remote-fs" is neither a unit`: func(a *App) { a.WaitFor = []string{"remote-fs"} },
		`"a@.service" is neither`:       func(a *App) { a.WaitFor = []string{"a@.service"} },
		"is neither":                    func(a *App) { a.WaitFor = []string{strings.Repeat("a", 250) + ".target"} },
		"has a control character":       func(a *App) { a.WaitFor = []string{"/mnt\n/a"} },
		`write "/b"`:                    func(a *App) { a.WaitFor = []string{"/a/../b"} },
		"only a job with a schedule":    func(a *App) { a.MaxDelay = Minute },
		"would lose a run":              func(a *App) { a.Schedule, a.MaxDelay = "@daily", Second },
		"stop.first_signal":             func(a *App) { a.Stop.FirstSignal = "SIGSTOP" },
		"get one signal":                func(a *App) { a.Singleton, a.Stop.MainOnly = true, true },
		"does not run again at a boot":  func(a *App) { a.Once, a.Restart.On = true, RestartOnBoot },
		"is always restarted":           func(a *App) { a.Singleton, a.Restart.On = true, RestartOnBoot },
	} {
		a := App{Name: "web", Run: Run{Command: []string{"/bin/x"}}}
		change(&a)
		if err := a.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
