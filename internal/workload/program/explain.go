package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// FailedStart describes a failed start: the copy, the program, the directory and the
// user.
type FailedStart struct {
	ID             workload.CopyID
	Path, Dir, Who string
}

// Explain turns the errno of a failed start into a clear error. Permanent faults
// become StartErrors; temporary ones, such as too many processes, do not.
func (s FailedStart) Explain(err error) error {
	var why error
	switch dirErr := StatDir(s.Dir); {
	case dirErr != nil:
		why = dirErr
	case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ENOTDIR):
		if why = Executable(s.Path); why == nil {
			why = fmt.Errorf("the interpreter or loader that %s asks for does not exist", s.Path)
		}
	case errors.Is(err, syscall.EPERM) && ExplainBoundingSet(s.Path) != nil:
		why = ExplainBoundingSet(s.Path)
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM):
		if why = Executable(s.Path); why == nil {
			why = fmt.Errorf("%s may not execute %s or enter %s: %w", s.Who, s.Path, s.Dir, err)
		}
	case errors.Is(err, syscall.ENOEXEC):
		if arch := archOfFile(s.Path); arch != "" && arch != runtime.GOARCH {
			why = fmt.Errorf("%s is no program for this machine: it is built for %s, and this host is %s", s.Path, arch, runtime.GOARCH)
		} else if why = Executable(s.Path); why == nil {
			why = fmt.Errorf("%s is no program for this machine, nor a script with #!", s.Path)
		}
	case errors.Is(err, syscall.E2BIG), errors.Is(err, syscall.ELOOP), errors.Is(err, syscall.EINVAL),
		errors.Is(err, syscall.EISDIR), errors.Is(err, errBadLibrary), errors.Is(err, syscall.ENAMETOOLONG):
		why = fmt.Errorf("execute %s: %w", s.Path, err)
	default:
		return fmt.Errorf("start %s: execute %s: %w", s.ID, s.Path, err)
	}
	return &workload.StartError{ID: s.ID, Err: why}
}

// StatDir checks a working directory for common faults.
func StatDir(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("the working directory %s does not exist", dir)
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("the working directory %s is not a directory", dir)
	}
	return nil
}
