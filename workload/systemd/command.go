//go:build linux

package systemd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/workload"
)

// maxArgBytes is the kernel's limit for one argument, with its final zero.
const maxArgBytes = 128 << 10

// command returns the ExecStart value that runs argv.
//
// PID 1 expands $NAME in arguments; a doubled $ is one. But PID 1 also writes
// the command to the unit's file, in a form that it (systemd 252) reads back
// wrongly where it has a $ or a semicolon: \$ and \; stay as they are. (The
// newer ExecStartEx, which can turn expansion off, is written in a form that is
// not read back at all.) A reload may come before any start, also before a unit's
// first. So a shell unwraps such a command, which is almost always a shell's anyway.
// Only a command that is too long for that, and starts once, goes unwrapped.
func command(path string, argv []string, spec workload.Spec) execStart {
	marked := slices.ContainsFunc(argv, workload.HasSecretMark)
	if !marked && !strings.ContainsAny(strings.Join(argv, ""), "$;") {
		return execStart{Path: path, Argv: argv}
	}
	if script := wrap(path, argv, spec); marked || spec.SelfHeal || len(script) < maxArgBytes {
		return execStart{Path: "/bin/sh", Argv: []string{"/bin/sh", "-c", script}}
	}
	out := make([]string, len(argv))
	for i, arg := range argv {
		out[i] = strings.ReplaceAll(arg, "$", "$$")
	}
	return execStart{Path: path, Argv: out}
}

// wrap encodes a command as a shell script, using only harmless characters:
//
//	eval "`printf %b 'exec \0047/bin/x\0047 ...'`"
//
// The shell becomes the program; the process stays the same.
func wrap(path string, argv []string, spec workload.Spec) string {
	var script strings.Builder
	for _, name := range []string{"PWD", "OLDPWD", "SHLVL"} { // added by shells
		if _, ok := spec.Env[name]; !ok {
			script.WriteString("unset " + name + "\n")
		}
	}
	words, hidden := quote(path), ""
	for _, arg := range argv[1:] {
		words += " " + workload.ReplaceMarks(quote(arg), func(name string) string {
			hidden += " " + argumentVar(name)
			return `'"$` + argumentVar(name) + `"'`
		})
	}
	if hidden == "" {
		script.WriteString("exec " + words)
	} else {
		script.WriteString("set -- " + words + "\nunset" + hidden + "\nexec \"$@\"")
	}
	var b strings.Builder
	b.WriteString("eval \"`printf %b '")
	for _, c := range []byte(script.String()) {
		if (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || strings.IndexByte("0123456789 /.,:=_-", c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "\\0%03o", c)
		}
	}
	b.WriteString("'`\"")
	return b.String()
}

// secretArguments returns the variables from which wrap's shell takes the secrets in argv. All
// users of the host can read a unit's command.
func secretArguments(spec workload.Spec, argv []string) (env []string) {
	words := strings.Join(argv, " ")
	for _, s := range spec.Secrets {
		if s.Name != "" && strings.Contains(words, workload.SecretMark(s.Name)) {
			env = append(env, argumentVar(s.Name)+"="+string(s.Value))
		}
	}
	return env
}

func argumentVar(secret string) string { return fmt.Sprintf("GANGLION_ARG_%X", secret) }

// quote writes an argument for a shell.
func quote(arg string) string { return "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'" }
