package workload

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
)

// Secret is the value of a secret for one copy. It exists only in memory: no record of a Spec
// holds it, and fmt prints only its name.
type Secret struct {
	// Name is the secret's file name. It is empty if the value is passed only in an environment variable, such as a URL that
	// contains a password.
	Name  string
	Env   string // name of an environment variable that also gets the value; empty: none
	Value []byte
}

func (s Secret) String() string { return "secret " + s.Name }

// GoString keeps the value out of %#v.
func (s Secret) GoString() string { return s.String() }

// EqualSecrets reports whether two lists of secrets are equal.
func EqualSecrets(a, b []Secret) bool {
	return slices.EqualFunc(a, b, func(x, y Secret) bool { return x.Name == y.Name && x.Env == y.Env && bytes.Equal(x.Value, y.Value) })
}

// SecretNamesVar is the environment variable that lists, separated by commas, which of a copy's other variables hold
// secrets. A driver that rebuilds a Spec from a process leaves those variables out.
const SecretNamesVar = "GANGLION_SECRET_ENV"

// SecretEnviron returns the environment variables that hold secrets, followed by SecretNamesVar, which lists their names. It
// returns nil if there are none. Drivers add them to the result of Spec.Environ, and never write them to a disk.
func (s Spec) SecretEnviron() (env []string) {
	var names []string
	for _, secret := range s.Secrets {
		if secret.Env != "" {
			env, names = append(env, secret.Env+"="+string(secret.Value)), append(names, secret.Env)
		}
	}
	if len(env) == 0 {
		return nil
	}
	return append(env, SecretNamesVar+"="+strings.Join(names, ","))
}

// WithSecretEnviron returns env with the variables of SecretEnviron, which replace any of the
// same name.
func (s Spec) WithSecretEnviron(env []string) []string {
	env = slices.DeleteFunc(env, func(kv string) bool {
		return slices.ContainsFunc(s.Secrets, func(x Secret) bool { return x.Env != "" && strings.HasPrefix(kv, x.Env+"=") })
	})
	return append(env, s.SecretEnviron()...)
}

// DeclaredEnv rebuilds Spec.Env from the content of /proc/PID/environ. It leaves out secrets, and
// the variables that drivers add.
func DeclaredEnv(environ []byte) map[string]string {
	env := map[string]string{}
	for kv := range strings.SplitSeq(string(environ), "\x00") {
		if name, value, ok := strings.Cut(kv, "="); ok {
			env[name] = value
		}
	}
	// The list is searched for ",NAME," below. Splitting it at commas would miss a secret whose variable name itself
	// contains a comma.
	hidden := "," + env[SecretNamesVar] + ",STATE_DIR,PATH,"
	maps.DeleteFunc(env, func(name, _ string) bool {
		return strings.Contains(hidden, ","+name+",") || strings.HasPrefix(name, "GANGLION_")
	})
	return env
}

// SecretsDriver is an optional interface of a Driver whose copies can have secrets.
type SecretsDriver interface {
	SecretFiles() SecretFiles
}

// SecretFilesDirReserver is an optional interface of SecretFiles, for an app's own files that have secrets embedded in them.
type SecretFilesDirReserver interface {
	// ReserveFiles returns the user of a copy, and the path of an in-memory directory for its files that contain
	// secrets. The caller creates that directory. dir is empty if the host has no such place. The user and the path
	// stay reserved until Remove.
	ReserveFiles(ctx context.Context, spec Spec) (dir string, uid, gid int, err error)
}

// SecretFiles keeps the secrets of copies as files in memory. The files survive a restart of the agent, but not a
// reboot. Calls for one copy must not overlap.
type SecretFiles interface {
	// Dir returns the directory of a copy's secrets. It fails if the host has no place for it.
	Dir(id CopyID) (string, error)
	// Write makes the directory hold exactly spec.Secrets, readable only by the copy's user. It
	// replaces each file atomically, so the copy may run meanwhile.
	Write(ctx context.Context, spec Spec) error
	// Remove removes the directory of a copy that does not run.
	Remove(ctx context.Context, id CopyID) error
	// List returns the copies that have a directory.
	List() []CopyID
}
