package units

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const (
	shell = "/bin/sh"
	// systemdSearchPath is where systemd looks for a program, whatever PATH the unit sets.
	systemdSearchPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// convertCommands fills in run.command and run.before. Each step runs only if the earlier ones have succeeded.
func (s *service) convertCommands(settings []setting) error {
	steps, err := s.readSteps(settings)
	if err != nil {
		return err
	}
	if steps, err = s.fitStepsToOneUser(steps); err != nil {
		return err
	}
	for _, c := range steps {
		if c.words[0], err = s.findProgram(c.words[0]); err != nil {
			return fmt.Errorf("%s=: %w", c.key, err)
		}
	}

	before, last := steps[:len(steps)-1], steps[len(steps)-1]
	run := &s.app.Run
	run.Command = last.words
	if last.mayFail && s.isOneshot() {
		run.Command = slices.Concat([]string{shell, "-c", `unset PWD; (exec "$@") || true`, "sh"}, last.words)
	} else if last.mayFail {
		s.note(last.setting, exitAdvice)
	}

	if s.last("Service", "NoExecPaths") != "" && (steps[0].key == "ExecCondition" || last.mayFail && s.isOneshot()) {
		s.note(steps[0].setting, "the steps need /bin/sh, /usr/bin/xargs and their libraries; add them to exec_paths of the sandbox")
	}

	switch {
	case len(before) == 0:
	case before[0].key == "ExecCondition": // run.before could not end a run with success
		script, err := joinSteps(before)
		run.Command = slices.Concat([]string{shell, "-ec", "unset PWD; " + script + `; exec "$@"`, "sh"}, run.Command)
		if !s.isJob() && s.app.Restart == (intent.Restart{}) {
			s.note(before[0].setting, "a skipped start counts as an exit, so the host tests the condition again and again, and status reports restarts")
		}
		return err
	case len(before) == 1 && !before[0].mayFail:
		run.Before = before[0].words
	default:
		script, err := joinSteps(before)
		run.Before = []string{shell, "-ec", script}
		return err
	}
	return nil
}

// readSteps returns the commands that systemd runs one after the other. There is at least one.
func (s *service) readSteps(settings []setting) (steps []command, _ error) {
	for _, key := range []string{"ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost"} {
		if key == "ExecStartPost" && !s.isOneshot() {
			s.notePostCommands(settings)
			break
		}

		list, err := s.commandsOf(settings, key)
		switch {
		case err != nil:
			return nil, err
		case key == "ExecStart" && len(list) == 0:
			return nil, errors.New("it has no ExecStart=, so there is no program to run")
		case key == "ExecStart" && len(list) > 1 && !s.isOneshot():
			return nil, errors.New("it has several ExecStart=, which systemd refuses too; put an empty ExecStart= before the one that counts")
		}

		for _, c := range list {
			c.isRootly = c.isRootly || key != "ExecStart" && isTrue(s.last("Service", "PermissionsStartOnly"))
			steps = append(steps, c)
		}
	}
	return steps, nil
}

// notePostCommands names the commands that systemd runs beside the main process.
func (s *service) notePostCommands(settings []setting) {
	advice := "nothing runs beside a start; a job with once = true that names this app in after runs it after each apply of that job"
	if s.isJob() {
		advice = "nothing runs beside a start; to run this after the command has succeeded, set Type=oneshot, and convert again"
	}
	for _, st := range settings {
		if st.section == "Service" && st.key == "ExecStartPost" {
			s.note(st, advice)
		}
	}
}

// fitStepsToOneUser deals with steps that run as root in the unit of another user. It leaves one out only if it follows the
// main command, and then with all later steps, which may depend on it.
func (s *service) fitStepsToOneUser(steps []command) ([]command, error) {
	first := slices.IndexFunc(steps, func(c command) bool { return c.isRootly })
	switch {
	case first < 0 || s.isRoot():
		return steps, nil
	case !slices.ContainsFunc(steps, func(c command) bool { return !c.isRootly }):
		s.app.Run.User = "root"
		s.note(steps[len(steps)-1].setting, "the program starts as root, as the prefix asks")
		return steps, nil
	case steps[first].key == "ExecStartPost":
		for _, c := range steps[first:] {
			s.note(c.setting, "left out, because this or an earlier ExecStartPost= runs as root, and an app has one user; make a job of its own for it")
		}
		return steps[:first], nil
	}
	return nil, fmt.Errorf("%s=: a command runs as root, another does not, and an app has one user; "+
		"move the commands of root to a unit of their own, and name that unit in After=", steps[first].key)
}

// findProgram returns the word by which a copy finds the same program as systemd. A copy looks in its own PATH.
func (s *service) findProgram(name string) (string, error) {
	dirs := s.last("Service", "ExecSearchPath")
	if _, hasPath := s.env["PATH"]; strings.Contains(name, "/") || dirs == "" && !hasPath {
		return name, nil
	}
	if dirs == "" {
		dirs = systemdSearchPath
	}

	for _, dir := range filepath.SplitList(dirs) {
		file := path.Join("/", dir, name)
		if info, err := fs.Stat(s.machine.Root, file[1:]); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return intent.Literal(file), nil
		}
	}
	return "", fmt.Errorf("%s is not in %s, where systemd looks for it instead of in PATH; write its absolute path", quote(name), quote(dirs))
}

// joinSteps returns a script for sh -e that runs the steps in turn.
func joinSteps(steps []command) (string, error) {
	lines := make([]string, len(steps))
	for i, c := range steps {
		if slices.ContainsFunc(c.words, func(w string) bool { return strings.Contains(w, "${"+syntax.SecretPlaceholder) }) {
			return "", fmt.Errorf("%s=: one of several commands has a password; put the commands into a script that reads its variable", c.key)
		}

		line := shellquote.Join(c.words...)
		switch {
		case c.key == "ExecCondition" && !c.mayFail:
			// A shell cannot tell a signal from an exit code above 128. xargs exits with 123 only for the codes 1 to 254.
			line = "/usr/bin/xargs " + line + " || exit $(($? != 123))"
		case !path.IsAbs(c.words[0]):
			line = "(exec " + line + ")" // the name may also be a command of the shell
		}
		if lines[i] = line; c.mayFail {
			lines[i] += " || true"
		}
	}
	return strings.Join(lines, "; "), nil
}
