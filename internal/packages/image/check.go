package image

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ErrNoCommand is returned for an app that has no command, and whose image has none either.
var ErrNoCommand = errors.New("the image has neither ENTRYPOINT nor CMD; set run.command")

// CheckAppCanStart returns an error if no copy of an app could start from an image. The error begins with the path of the faulty
// field in the declaration.
func CheckAppCanStart(app intent.App, c Config, t *Tree) error {
	run := app.Run
	if _, err := t.Accounts().Lookup(cmp.Or(run.User, c.User)); err != nil {
		return fmt.Errorf("run.user: %w", err)
	}
	if _, err := t.Accounts().Groups(run.Groups); err != nil {
		return fmt.Errorf("run.groups: %w", err)
	}

	argv := c.Argv(run.Command, run.Args)
	if len(argv) == 0 {
		return fmt.Errorf("run.command: %w", ErrNoCommand)
	}
	if run.PID == intent.PIDHost && IsInit(argv[0]) {
		return fmt.Errorf("run.pid: %.80q must be process 1; remove pid = %q", argv[0], intent.PIDHost)
	}

	if f := t.Stat(c.Dir(run.Dir)); f != nil && f.Type != tar.TypeDir {
		return fmt.Errorf("run.dir: %.80q is not a directory in the image", c.Dir(run.Dir))
	}
	for _, name := range slices.Sorted(maps.Keys(app.Volumes)) {
		if f := t.Stat(app.Volumes[name].Path); f != nil && f.Type != tar.TypeDir {
			return fmt.Errorf("volumes.%s.path: %.80q is not a directory in the image", name, app.Volumes[name].Path)
		}
	}

	if err := checkProgram(app, c, t, argv[0]); err != nil {
		return fmt.Errorf("run.command: %w", err)
	}
	for i, check := range app.Checks {
		if len(check.Command) == 0 {
			continue
		}
		if err := checkProgram(app, c, t, check.Command[0]); err != nil {
			return fmt.Errorf("checks[%d].command: %w", i, err)
		}
	}
	return nil
}

// checkProgram returns an error unless program is an executable file in the image. A program whose path has a placeholder or
// lies in a volume is accepted, because only the copy's host can look it up.
func checkProgram(app intent.App, c Config, t *Tree, program string) error {
	searchPath := cmp.Or(app.Run.Env["PATH"], c.Environ()["PATH"], workload.PlainPath)
	if strings.Contains(program+searchPath, "${") {
		return nil
	}
	var unfit error
	for _, p := range Candidates(program, searchPath, c.Dir(app.Run.Dir)) {
		switch f := t.Stat(p); {
		case f != nil && f.Type == tar.TypeReg && f.Mode&0o111 != 0, inVolume(app, p):
			return nil
		case f != nil:
			unfit = cmp.Or(unfit, fmt.Errorf("%.80q in the image is not an executable file", p))
		}
	}
	if strings.Contains(program, "/") {
		return cmp.Or(unfit, fmt.Errorf("the image has no program %.80q", program))
	}
	return cmp.Or(unfit, fmt.Errorf("the image has no program %.80q in its PATH %.200q", program, searchPath))
}

// inVolume reports whether a path lies in a volume, a file or a mount of the app.
func inVolume(app intent.App, p string) bool {
	for _, at := range slices.AppendSeq(slices.Collect(maps.Keys(app.Files)), maps.Keys(app.Mounts)) {
		if strings.HasPrefix(p+"/", path.Clean(at)+"/") {
			return true
		}
	}
	for _, v := range app.Volumes {
		if v.Path != "" && strings.HasPrefix(p, path.Clean(v.Path)+"/") {
			return true
		}
	}
	return false
}
