package intent

import (
	"maps"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Secret gives the copies of an app a secret of the mesh, as a file in CREDENTIALS_DIRECTORY.
// Its key in App.Secrets is the name of the secret. The value is never part of a declaration.
type Secret struct {
	Env      string `json:"env,omitempty"`       // an environment variable that also gets the secret's value
	OnChange string `json:"on_change,omitempty"` // how a copy gets a new value: OnChangeRestart (the default), OnChangeSignal or OnChangeNone
	// Version is the version of the value. The leader sets it at each apply.
	Version int `json:"version,omitempty" hcl:",derived"`
	// Certificate is the DNS name of one of the app's routes. The file then holds the certificate chain and key that the
	// mesh obtains for that name, as PEM. The secret's name is used only as the file name.
	Certificate string `json:"certificate,omitempty"`
}

// SecretPath returns the placeholder for the path of a secret's file.
func SecretPath(name string) string { return "${" + syntax.SecretPlaceholder + name + "}" }

// SecretValue returns the placeholder for the value of a secret.
func SecretValue(name string) string { return SecretPath(name + "." + syntax.PartValue) }

// mapSecrets clones the map and lets the callback modify each secret in the clone.
func mapSecrets(secrets map[string]Secret, modify func(*Secret)) map[string]Secret {
	out := maps.Clone(secrets)
	for name, s := range out {
		modify(&s)
		out[name] = s
	}
	return out
}

// secretsForVersionHash returns the secrets in the form that is hashed into the app's version. For a job, it leaves out the
// version of a secret with OnChangeNone, so that a new value does not run the job again.
func secretsForVersionHash(secrets map[string]Secret, job bool) map[string]Secret {
	return mapSecrets(secrets, func(s *Secret) {
		if s.OnChange == OnChangeNone && job {
			s.Version = 0
		}
	})
}

func (a App) checkSecrets(f field) {
	secrets := f.at("secrets")
	if len(a.Secrets) > maxSecrets {
		secrets.fail("%d secrets; at most %d are allowed", len(a.Secrets), maxSecrets)
		return
	}
	if _, set := a.Run.Env[syntax.SecretsDirEnv]; set && len(a.Secrets) > 0 && a.Run.Image == "" {
		f.at("run.env").key(syntax.SecretsDirEnv).fail("%s is set by the agent for an app with secrets; choose another name", syntax.SecretsDirEnv)
	}

	setBy := map[string]string{syntax.SecretsDirEnv: "the agent"} // who sets each environment variable, by its name
	for name := range a.Run.Env {
		setBy[name] = "run.env"
	}
	for _, name := range sortedKeys(a.Secrets) {
		s, at := a.Secrets[name], secrets.key(name)
		at.failIf(syntax.CheckQualifiedName(name))
		s.checkOnChange(at.at("on_change"), a)
		// Check only the syntax of the name. The mesh checks separately that the app has such a route. Requiring it here would make
		// the app invalid after a rollback that drops the route.
		if s.Certificate != "" {
			at.at("certificate").failIf(checkDNSName(strings.TrimPrefix(s.Certificate, "*.")))
		}
		if env := at.at("env"); s.Env != "" && env.checkEnvName(s.Env, a.Run) && setBy[s.Env] != "" {
			env.fail("%s is set by %s too; keep one", syntax.Quote(s.Env), setBy[s.Env])
		}
		setBy[s.Env] = "secret " + syntax.FieldKey(name)
	}

	a.eachPlaceholder(syntax.SecretPlaceholder, f, func(at field, placeholder string) {
		name := strings.TrimSuffix(strings.TrimPrefix(placeholder, syntax.SecretPlaceholder), "."+syntax.PartValue)
		s, declared := a.Secrets[name]
		_, value := syntax.ParseSecretValue(placeholder)
		switch {
		case !declared:
			at.fail("${%s}: the app declares no such secret; add secret %q {}", placeholder, name)
		case !value:
		case strings.HasSuffix(at.path, "command[0]"):
			at.fail("${%s}: the name of a program cannot be secret; use it in an argument or in run.env", placeholder)
		case s.OnChange == OnChangeSignal && strings.HasPrefix(at.path, f.at("run").path):
			at.fail("${%s}: a signal cannot change the command or the variables of a running process; give the secret on_change = %q", placeholder, OnChangeRestart)
		}
	})
}

func (s Secret) checkOnChange(f field, a App) {
	f.checkOneOf(s.OnChange, OnChangeRestart, OnChangeSignal, OnChangeNone)
	switch {
	case s.OnChange != OnChangeSignal:
	case s.Env != "":
		f.fail("a signal cannot change the variable %s of a running process; use restart, or leave env out and read the file", syntax.Quote(s.Env))
	case a.Once || a.Schedule != "":
		f.fail("a job reads its secrets when a run starts; use restart or none")
	}
}
