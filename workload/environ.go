package workload

import (
	"slices"
	"strconv"
	"strings"
)

// PlainPath is the PATH of every copy, and where a bare command is looked for.
const PlainPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Environ returns the sorted environment of start number n of a copy: Env (with PORT_*),
// the copy's names, STATE_DIR, a lease's token, RUNTIME_DIRECTORY and a plain PATH. The user
// may override the last two, but not GANGLION_* or STATE_DIR.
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
		"STATE_DIR="+stateDir,
	)
	if s.Lease != nil {
		env = append(env, "GANGLION_TOKEN="+strconv.FormatUint(s.Lease.Token, 10))
	}
	slices.Sort(env)
	return env
}
