//go:build linux

package systemd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// maxArgBytes is the kernel's limit for one argument, with its final zero.
const maxArgBytes = 128 << 10

// execStartFor returns the ExecStart value that runs argv.
//
// Arguments that contain $ or ; do not pass through systemd intact. It expands $NAME, and systemd 252 corrupts the escaped
// forms when it rereads the unit file at a daemon-reload. (ExecStartEx can disable expansion, but is lost at a reload.) So
// these commands are encoded in a shell script. The exception is a script that is too long, for a unit that systemd never
// restarts: then each $ is just escaped as $$.
func execStartFor(path string, argv []string, spec workload.Spec) execStart {
	marked := slices.ContainsFunc(argv, workload.HasSecretPlaceholder)
	if !marked && !strings.ContainsAny(strings.Join(argv, ""), "$;") {
		return execStart{Path: path, Argv: argv}
	}
	if script := wrapInShell(path, argv, spec); marked || spec.SelfHeal || len(script) < maxArgBytes {
		return execStart{Path: "/bin/sh", Argv: []string{"/bin/sh", "-c", script}}
	}

	out := make([]string, len(argv))
	for i, arg := range argv {
		out[i] = strings.ReplaceAll(arg, "$", "$$")
	}
	return execStart{Path: path, Argv: out}
}

// shellWrapperPrefix begins each script of wrapInShell.
const shellWrapperPrefix = "eval \"`printf %b '"

// wrapInShell encodes a command as a shell script, using only characters that PID 1 leaves alone:
//
//	eval "`printf %b 'exec \0047/bin/x\0047 ...'`"
//
// The shell execs the program, so the pid stays the same.
func wrapInShell(path string, argv []string, spec workload.Spec) string {
	var script strings.Builder
	for _, name := range []string{"PWD", "OLDPWD", "SHLVL"} { // the shell would add these variables to the environment
		if _, ok := spec.Env[name]; !ok {
			script.WriteString("unset " + name + "\n")
		}
	}

	// Secrets in arguments arrive as environment variables. The script first expands them into its argument list, and then
	// unsets them, so that the program does not inherit them. A placeholder holds zero bytes, so its word is always in quotes.
	words, hidden := shellquote.Word(path), ""
	for _, arg := range argv[1:] {
		words += " " + workload.ReplaceSecretPlaceholders(shellquote.Word(arg), func(name string) string {
			hidden += " " + secretArgumentVarName(name)
			return `'"$` + secretArgumentVarName(name) + `"'`
		})
	}
	if hidden == "" {
		script.WriteString("exec " + words)
	} else {
		script.WriteString("set -- " + words + "\nunset" + hidden + "\nexec \"$@\"")
	}

	var b strings.Builder
	b.WriteString(shellWrapperPrefix)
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

// secretArgumentEnv returns the environment variables from which the script of wrapInShell takes the secrets in argv. The
// secrets must stay out of the unit's command, which all users of the host can read.
func secretArgumentEnv(spec workload.Spec, argv []string) (env []string) {
	words := strings.Join(argv, " ")
	for _, s := range spec.Secrets {
		if s.Name != "" && strings.Contains(words, workload.SecretPlaceholder(s.Name)) {
			env = append(env, secretArgumentVarName(s.Name)+"="+string(s.Value))
		}
	}
	return env
}

func secretArgumentVarName(secret string) string { return fmt.Sprintf("GANGLION_ARG_%X", secret) }
