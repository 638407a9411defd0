package intent

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func (r Run) checkEnv(f field, ports map[string]Port) {
	if len(r.Env) > MaxEnv {
		f.fail("%d variables; at most %d are allowed", len(r.Env), MaxEnv)
		return
	}
	for _, name := range sortedKeys(r.Env) {
		if f.key(name).checkEnvName(name, r) {
			f.key(name).checkTemplate(r.Env[name], ports)
		}
	}
}

// checkEnvName validates the name of an environment variable that an app sets, and reports whether the name is well formed.
// An app with an image may use any name that Docker accepts, and may override the agent's variables, except those that begin
// with GANGLION_.
func (f field) checkEnvName(name string, r Run) bool {
	formed := envForm().MatchString(name)
	if r.Image != "" {
		formed = name != "" && utf8.ValidString(name) && !strings.ContainsFunc(name, func(c rune) bool { return c == '=' || !unicode.IsPrint(c) })
	}
	switch {
	case len(name) > maxEnvName || !formed:
		f.fail("%s is not the name of an environment variable", syntax.Quote(name))
		return false
	case strings.HasPrefix(name, "GANGLION_") || r.Image == "" && isSetByAgent(name):
		f.fail("%s is set by the agent; choose another name", syntax.Quote(name))
	}
	return true
}

func isSetByAgent(name string) bool { return strings.HasPrefix(name, "PORT_") || name == "STATE_DIR" }
