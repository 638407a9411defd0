package copies

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// setPackage stores the directory of the app's package in the spec.
func (a *copyAssignment) setPackage(dir string) {
	a.spec.Package = dir
	a.spec.Command = chainCommands(a.before, a.command, dir, a.spec.Env)
}

var errBeforeRuns = errors.New("run.before is still running, and its command has not begun")

// runsBefore reports whether the running instance is still in run.before.
func (r *runner) runsBefore() bool {
	return r.assignment.target.Policy.Before && r.readActivity().Before
}

// chainCommands returns a command that runs before, and then becomes main. One process has both, so before also runs when
// systemd restarts the copy. The words are arguments of the shell, which therefore interprets none of them.
// program.ReadActivity recognises the shell by the end of its script and by its name.
func chainCommands(before, main []string, packageDir string, env map[string]string) []string {
	if len(before) == 0 {
		return main
	}

	var script strings.Builder
	for _, name := range []string{"PWD", "OLDPWD", "SHLVL"} { // the shell would add these variables to the environment
		if _, declared := env[name]; !declared {
			script.WriteString("unset " + name + "; ")
		}
	}
	script.WriteString("(exec") // exec finds a program, and never a command of the shell
	for i := range before {
		fmt.Fprintf(&script, ` "${%d}"`, i+1)
	}
	fmt.Fprintf(&script, `) || exit; shift %d; exec "$@"`, len(before))

	words := slices.Concat(before, main)
	for _, i := range []int{0, len(before)} {
		if strings.Contains(words[i], "/") && !filepath.IsAbs(words[i]) {
			words[i] = filepath.Join(packageDir, words[i])
		}
	}
	return append([]string{"/bin/sh", "-c", script.String(), workload.BeforeName}, words...)
}
