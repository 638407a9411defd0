package intent

import (
	"slices"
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

// The numbers of environment variables and secrets that older releases allow; see App.WideForms.
const (
	legacyMaxEnv     = 256
	legacyMaxSecrets = 64
)

// WideForms reports whether the app uses a setting that older releases refuse: an unusual variable name or stop signal, a
// large number of variables or secrets, or ${secret.NAME.value}.
func (a App) WideForms() bool {
	isUnusualName := func(name string) bool {
		return !envForm().MatchString(name) || isSetByAgent(name) || name == syntax.SecretsDirEnv && len(a.Secrets) > 0
	}

	for name := range a.Run.Env { // order does not matter
		if isUnusualName(name) {
			return true
		}
	}
	for _, s := range a.Secrets { // order does not matter
		if s.Env != "" && isUnusualName(s.Env) {
			return true
		}
	}

	found := len(a.Run.Env) > legacyMaxEnv || len(a.Secrets) > legacyMaxSecrets || a.Stop.Signal != "" && !slices.Contains(syntax.Signals(), a.Stop.Signal)
	if len(a.Secrets) > 0 {
		a.eachPlaceholder(syntax.SecretPlaceholder, field{}, func(_ field, name string) {
			_, value := syntax.ParseSecretValue(name)
			found = found || value
		})
	}
	return found
}
