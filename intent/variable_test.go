package intent

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestVarReadsCommandLineVariables(t *testing.T) {
	for vars, want := range map[string]string{"": `"web-test"`, `{"env":"prod"}`: `"web-prod"`, `{"evn":""}`: `--var "evn": the program does not ask`} {
		t.Setenv(syntax.VarsEnv, vars)
		var out strings.Builder
		code := runMain(func(m *Mesh) { m.App(App{Name: "web-" + m.Var("env", "test"), Run: Run{Command: []string{"web"}}}) }, &out, &out)
		if !strings.Contains(out.String(), want) || (code != 0) != strings.HasPrefix(want, "--") {
			t.Errorf("%s: exit %d: %s", vars, code, &out)
		}
	}
}
