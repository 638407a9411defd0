//go:build linux

package systemd

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// encodeEnv writes an environment as a file for EnvironmentFile=. The
// environment goes to PID 1 by a file that only root reads, because a unit's
// Environment= can be read by everybody on the host.
func encodeEnv(env []string) ([]byte, error) {
	var b strings.Builder
	for _, kv := range env {
		k, v, _ := strings.Cut(kv, "=")
		if !validEnvName(envAlias(k)) {
			return nil, fmt.Errorf("environment variable %q: a name has letters, digits, underscores and dots only", k)
		}
		if !validEnvValue(v) {
			return nil, fmt.Errorf("environment variable %s: its value is not plain text, which systemd does not pass on", k)
		}
		b.WriteString(envAlias(k))
		b.WriteString(`="`)
		for _, c := range []byte(v) {
			if strings.IndexByte("\"\\`$", c) >= 0 {
				b.WriteByte('\\')
			}
			b.WriteByte(c)
		}
		b.WriteString("\"\n")
	}
	return []byte(b.String()), nil
}

// envAlias returns the name under which an environment variable passes through PID 1, which drops names with dots.
func envAlias(name string) string {
	if !strings.Contains(name, ".") || !validEnvName(strings.ReplaceAll(name, ".", "_")) {
		return name
	}
	return fmt.Sprintf("GANGLION_ENV_%X", name)
}

// envProgram is env(1) of coreutils 8.30 or later, which has -S.
const envProgram = "/usr/bin/env"

// wrapToRestoreEnvNames wraps path and argv in an env(1) command that gives aliased variables (see envAlias) their real names
// back. env(1) reads the values from its environment, so that no command line shows them. The command is unchanged if
// env needs no alias.
func wrapToRestoreEnvNames(env []string, path string, argv []string) (string, []string, error) {
	var unset, set []string
	for _, kv := range env {
		if name, _, _ := strings.Cut(kv, "="); envAlias(name) != name {
			unset, set = append(unset, "-u", envAlias(name)), append(set, name+"=${"+envAlias(name)+"}")
		}
	}
	switch {
	case len(set) == 0:
		return path, argv, nil
	case strings.Contains(path, "="): // env(1) would take it for a variable
		return "", nil, fmt.Errorf("pass variables with dots in their names to %s: the path has an equals sign; rename the program", path)
	}
	return envProgram, append([]string{envProgram, "-S", strings.Join(append(unset, set...), " "), path}, argv[1:]...), nil
}

func validEnvName(k string) bool {
	for i, c := range []byte(k) {
		letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_'
		if !letter && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return k != ""
}

// validEnvValue reports whether PID 1 passes v on. It drops other values silently.
func validEnvValue(v string) bool {
	for _, c := range []byte(v) {
		if (c < ' ' && c != '\t' && c != '\n') || c == 0x7f {
			return false
		}
	}
	return utf8.ValidString(v)
}

// addedByPID1 are the variables that PID 1 gives services by default. A copy gets
// only the variables in docs/apps.md. MAINPID is missing, because only ExecStop= gets it, and needs it.
var addedByPID1 = []string{
	"HOME", "LOGNAME", "USER", "SHELL", "LANG", "LANGUAGE", "LC_ALL", "TERM",
	"INVOCATION_ID", "JOURNAL_STREAM", "SYSTEMD_EXEC_PID", "SYSTEMD_LOG_LEVEL", "NOTIFY_SOCKET", "MANAGERPID",
	"STATE_DIRECTORY", "RUNTIME_DIRECTORY", "CACHE_DIRECTORY", "LOGS_DIRECTORY", "CONFIGURATION_DIRECTORY", "CREDENTIALS_DIRECTORY",
	"LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES", "WATCHDOG_USEC", "WATCHDOG_PID",
	"MEMORY_PRESSURE_WATCH", "MEMORY_PRESSURE_WRITE", "FDSTORE", "SERVICE_RESULT", "EXIT_CODE", "EXIT_STATUS",
}

// variablesToUnset lists the variables that PID 1 adds to a unit and those of its own environment (systemctl
// set-environment), except the ones in env.
func variablesToUnset(env, manager []string) []string {
	var out []string
	add := func(name string) {
		has := slices.ContainsFunc(env, func(kv string) bool { return strings.HasPrefix(kv, name+"=") })
		if !has && validEnvName(name) && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	for _, name := range addedByPID1 {
		add(name)
	}
	for _, kv := range manager {
		name, _, _ := strings.Cut(kv, "=")
		add(name)
	}
	return out
}
