package workload

import (
	"slices"
	"strconv"
	"strings"
)

// PlainPath is the default PATH of every copy, in which a command without a slash is looked up.
const PlainPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// StateDirVar is the environment variable that holds the path of a copy's state directory when the usual one, STATE_DIR, is
// taken by the app itself.
const StateDirVar = "GANGLION_STATE_DIR"

// Environ returns the sorted environment for the nth start of a copy. To s.Env it adds the GANGLION_* variables, such as the
// copy's identity and its lease's token, and STATE_DIR, RUNTIME_DIRECTORY and a default PATH. The user may override PATH and
// RUNTIME_DIRECTORY, and for an image also STATE_DIR, but never GANGLION_*.
func (s Spec) Environ(host string, n int, stateDir string) []string {
	env := make([]string, 0, len(s.Env)+8)
	for k, v := range s.Env {
		if k != "STATE_DIR" && !strings.HasPrefix(k, "GANGLION_") {
			env = append(env, k+"="+v)
		}
	}
	if _, ok := s.Env["PATH"]; !ok {
		env = append(env, "PATH="+PlainPath)
	}
	if _, ok := s.Env["RUNTIME_DIRECTORY"]; !ok && s.Settings.RuntimeDir != "" {
		env = append(env, "RUNTIME_DIRECTORY="+s.Settings.RuntimePath())
	}

	env = append(env,
		"GANGLION_APP="+s.ID.App,
		"GANGLION_COPY="+strconv.Itoa(s.ID.N),
		"GANGLION_HOST="+host,
		"GANGLION_VERSION="+s.Version,
		"GANGLION_START="+strconv.Itoa(n),
	)

	userStateDir, declared := s.Env["STATE_DIR"]
	if s.Container != nil && (declared || slices.ContainsFunc(s.Secrets, func(x Secret) bool { return x.Env == "STATE_DIR" })) {
		env = append(env, "STATE_DIR="+userStateDir, StateDirVar+"="+stateDir)
	} else {
		env = append(env, "STATE_DIR="+stateDir)
	}

	if s.Empty != "" {
		env = append(env, "GANGLION_EMPTY="+s.Empty)
	}
	if s.Lease != nil {
		env = append(env, "GANGLION_TOKEN="+strconv.FormatUint(s.Lease.Token, 10))
	}
	slices.Sort(env)
	return env
}
