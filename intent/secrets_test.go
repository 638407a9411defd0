package intent

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestInvalidSecretsAreRefused(t *testing.T) {
	for _, c := range []struct {
		change    func(*App)
		path, why string
	}{
		{func(a *App) { a.Secrets["DB_PASSWORD"] = Secret{} }, "secrets.DB_PASSWORD", "not a name"},
		{func(a *App) { a.Secrets["db"] = Secret{OnChange: "signl"} }, "secrets.db.on_change", `did you mean "signal"?`},
		{func(a *App) { a.Secrets["db"] = Secret{Env: "PW", OnChange: OnChangeSignal} }, "secrets.db.on_change", "cannot change the variable"},
		{func(a *App) { a.Count, a.Once, a.Secrets["db"] = nil, true, Secret{OnChange: OnChangeSignal} }, "secrets.db.on_change", "a job"},
		{func(a *App) { a.Secrets["db"] = Secret{Env: "A B"} }, "secrets.db.env", "not the name"},
		{func(a *App) { a.Secrets["db"] = Secret{Env: "PORT_X"} }, "secrets.db.env", "set by the agent"},
		{func(a *App) { a.Secrets["db"] = Secret{Env: syntax.SecretsDirEnv} }, "secrets.db.env", "by the agent too"},
		{func(a *App) { a.Secrets["db"] = Secret{Env: "MODE"} }, "secrets.db.env", "by run.env too"},
		{func(a *App) { a.Secrets["db"], a.Secrets["x"] = Secret{Env: "PW"}, Secret{Env: "PW"} }, "secrets.x.env", "by secret db too"},
		{func(a *App) { a.Run.Env[syntax.SecretsDirEnv] = "/x" }, "run.env." + syntax.SecretsDirEnv, "set by the agent"},
		{func(a *App) { a.Run.Env["F"] = SecretPath("other") }, "run.env.F", `add secret "other" {}`},
	} {
		a := web()
		a.Secrets, a.Run.Env["FILE"] = map[string]Secret{"db": {}}, SecretPath("db")
		if err := a.Validate(); err != nil {
			t.Fatal(err)
		}
		c.change(&a)
		if problems := problemsOf(t, a.Validate()); len(problems) != 1 || problems[0].Path != c.path || !strings.Contains(problems[0].Why, c.why) {
			t.Errorf("got %q, want one at %s with %q", problems, c.path, c.why)
		}
	}
}

func TestNewSecretValueChangesTheVersion(t *testing.T) {
	for _, c := range []struct {
		onChange string
		job, new bool
	}{{"", false, true}, {OnChangeSignal, false, true}, {OnChangeNone, false, true}, {"", true, true}, {OnChangeNone, true, false}} {
		version := func(n int) string {
			return App{Once: c.job, Secrets: map[string]Secret{"db": {OnChange: c.onChange, Version: n}}}.Version()
		}
		if (version(1) != version(2)) != c.new {
			t.Errorf("%+v: versions %s and %s", c, version(1), version(2))
		}
	}
}
