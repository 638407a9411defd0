package intent

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

func (r Run) checkEnv(f field, ports map[string]Port) {
	if len(r.Env) > MaxEnv {
		f.fail("%d variables; at most %d are allowed", len(r.Env), MaxEnv)
		return
	}
	for _, name := range sortedKeys(r.Env) {
		if f.key(name).envName(name, r) {
			f.key(name).filled(r.Env[name], ports)
		}
	}
}

// envName validates the name of a variable that an app sets, and reports whether it is well formed.
// An image may have the names that Docker takes, and its values replace those of the agent.
func (f field) envName(name string, r Run) bool {
	formed := envForm.MatchString(name)
	if r.Image != "" {
		formed = name != "" && utf8.ValidString(name) && !strings.ContainsFunc(name, func(c rune) bool { return c == '=' || !unicode.IsPrint(c) })
	}
	switch {
	case len(name) > MaxEnvName || !formed:
		f.fail("%s is not the name of an environment variable", quote(name))
		return false
	case strings.HasPrefix(name, "GANGLION_") || r.Image == "" && setByAgent(name):
		f.fail("%s is set by the agent; choose another name", quote(name))
	}
	return true
}

func setByAgent(name string) bool { return strings.HasPrefix(name, "PORT_") || name == "STATE_DIR" }

// The limits before WideForms.
const (
	narrowEnv     = 256
	narrowSecrets = 64
)

// WideForms reports whether a has a variable, a stop signal, a number of secrets or a
// ${secret.NAME.value} that releases before them refuse.
func (a App) WideForms() bool {
	wide := func(name string) bool {
		return !envForm.MatchString(name) || setByAgent(name) || name == SecretsDirEnv && len(a.Secrets) > 0
	}
	for name := range a.Run.Env { // order does not matter
		if wide(name) {
			return true
		}
	}
	for _, s := range a.Secrets { // order does not matter
		if s.Env != "" && wide(s.Env) {
			return true
		}
	}
	found := len(a.Run.Env) > narrowEnv || len(a.Secrets) > narrowSecrets || a.Stop.Signal != "" && !slices.Contains(signals, a.Stop.Signal)
	if len(a.Secrets) > 0 {
		a.eachPlaceholder(SecretPlaceholder, field{}, func(_ field, name string) {
			_, value := ParseSecretValue(name)
			found = found || value
		})
	}
	return found
}
