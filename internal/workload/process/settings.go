//go:build linux

package process

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// resolveCommand finds the program of p's command, and sets p.path and p.argv.
//
// If the copy needs rlimits, the command is wrapped in prlimit(1), which sets them and then execs the program. Setting them
// before the fork would change the agent's own limits. Setting them after the exec would be too late, because programs read
// them at startup.
func (p *preparedStart) resolveCommand(copyDir string) (err error) {
	spec := p.spec
	if p.path, err = program.FindExecutable(spec, spec.Command[0], copyDir); err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	if p.user != nil { // only an agent that is root limits the bounding set
		if p.fileCaps, err = program.AllowFileCapabilities(spec, spec.Command, copyDir); err != nil {
			return err
		}
	}
	p.argv = spec.ExpandSecretsInArgs(spec.Command)

	limits, err := prlimitFlags(spec.Settings)
	if err != nil {
		return &workload.StartError{ID: spec.ID, Err: err}
	}
	if len(limits) == 0 {
		return nil
	}
	prlimit, err := program.FindExecutable(spec, "prlimit", "")
	if err != nil {
		return &workload.StartError{ID: spec.ID, Err: errors.New("set the limits for run.open_files or for secrets: prlimit is not installed; install util-linux")}
	}
	p.path, p.argv = prlimit, slices.Concat([]string{prlimit}, limits, []string{"--", p.path}, p.argv[1:])
	return nil
}

// prlimitFlags returns the flags of prlimit(1) that a copy needs.
func prlimitFlags(s workload.Settings) (flags []string, err error) {
	var limit unix.Rlimit
	if files := s.OpenFiles; files != 0 {
		if err = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err == nil && uint64(files) > limit.Max {
			err = fmt.Errorf("the agent's own hard limit is %d; raise it (LimitNOFILE= of its unit, or ulimit -Hn), or lower run.open_files", limit.Max)
		}
		if err != nil {
			return nil, fmt.Errorf("allow %d open files: %w", files, err)
		}
		flags = append(flags, fmt.Sprintf("--nofile=%d:%d", files, files))
	}
	if s.NoCore {
		err = unix.Getrlimit(unix.RLIMIT_CORE, &limit)
		flags = append(flags, fmt.Sprintf("--core=%[1]d:%[1]d", min(workload.NoCoreLimit, limit.Max)))
	}
	return flags, err
}

// claimFile is the name of a symlink in a copy's record directory that records the copy's runtime directory. The link's
// target has the boot id and that directory's path, so that a later agent of the same boot can remove the directory.
const claimFile = "runtime-dir"

// makeRuntimeDir makes an empty runtime directory for a stopped copy.
func (d dirs) makeRuntimeDir(p *preparedStart, boot string) error {
	id, path := p.spec.ID, p.spec.Settings.RuntimePath()
	if p.user == nil {
		return &workload.StartError{ID: id, Err: fmt.Errorf(
			"make the runtime directory %s: this agent is not root; leave run.runtime_dir out, and have the program use STATE_DIR", path)}
	}
	if err := d.removeRuntimeDir(id, boot); err != nil {
		return fmt.Errorf("start %s: %w", id, err)
	}
	if err := program.CheckRuntimeDir(p.spec); err != nil {
		return err
	}

	// Creating a symlink is atomic, so an agent that dies leaves no partial record.
	err := os.Symlink(boot+" "+path, filepath.Join(d.recordDir(id), claimFile))
	if err == nil {
		err = program.CreateMountPointDir(path)
	}
	if err == nil {
		err = errors.Join(os.Lchown(path, int(p.user.uid), int(p.user.gid)), os.Chmod(path, 0o755))
	}
	if err != nil {
		return fmt.Errorf("start %s: make the runtime directory: %w", id, err)
	}
	return nil
}

// removeRuntimeDir removes the runtime directory of a copy that does not run, if it has one.
func (d dirs) removeRuntimeDir(id workload.CopyID, boot string) error {
	file := filepath.Join(d.recordDir(id), claimFile)
	claim, err := os.Readlink(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if path, ok := strings.CutPrefix(claim, boot+" "); ok && filepath.Dir(path) == "/run" {
		err = os.RemoveAll(path)
	}
	if err == nil {
		err = os.Remove(file)
	}
	if err != nil {
		return fmt.Errorf("remove the runtime directory: %w", err)
	}
	return nil
}
