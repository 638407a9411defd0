//go:build linux

package process

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/spawn"
)

// forkExec is syscall.ForkExec for a thread with a descriptor table of its own. It starts an
// ordinary copy by a script, whose child needs no system call for each signal handler.
func forkExec(path string, argv []string, attr *syscall.ProcAttr) (int, error) {
	if !scriptable(attr) {
		return syscall.ForkExec(path, argv, attr)
	}
	pid, err := copyScript(path, argv, attr).StartIn(attr.Sys.CgroupFD)
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return 0, errno // as ForkExec reports it
	}
	return pid, err
}

// scriptable reports whether copyScript does all that syscall.ForkExec would. A cgroup proves that
// clone3 works. If Go has raised the limit of open files, it has left it one below the hard limit,
// and only ForkExec knows the value to restore.
func scriptable(attr *syscall.ProcAttr) bool {
	var files unix.Rlimit
	sys := attr.Sys
	return spawn.Supported && sys.UseCgroupFD && sys.Setsid && !sys.Setctty && len(sys.AmbientCaps) == 0 &&
		unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil && files.Cur != files.Max-1
}

// copyScript lists the system calls of a copy's child. The files of attr must be above the
// standard descriptors.
func copyScript(path string, argv []string, attr *syscall.ProcAttr) *spawn.Script {
	s := new(spawn.Script).Add("make a session", unix.SYS_SETSID)
	if user := attr.Sys.Credential; user != nil {
		if !user.NoSetGroups {
			s.Add("set the groups", unix.SYS_SETGROUPS, len(user.Groups), user.Groups)
		}
		s.Add("set the group", unix.SYS_SETGID, user.Gid)
		s.Add("set the user", unix.SYS_SETUID, user.Uid)
	}
	if attr.Dir != "" {
		s.Add("enter the directory", unix.SYS_CHDIR, attr.Dir)
	}
	for to, fd := range attr.Files {
		s.Add("pass a file", unix.SYS_DUP3, fd, to, 0)
	}
	return s.Add("execute", unix.SYS_EXECVE, path, s.Strings("execute", argv), s.Strings("execute", attr.Env))
}
