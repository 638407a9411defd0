//go:build linux && (amd64 || arm64)

package spawn

import (
	"errors"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func addExec(s *Script, argv ...string) *Script {
	return s.Add("execute", unix.SYS_EXECVE, argv[0], s.ToCStrings("execute", argv), s.ToCStrings("execute", []string{"A=1"}))
}

// output starts a script that ends with a shell command, and returns what that prints.
func output(attr Attr, s *Script, command string) (string, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return "", err
	}
	defer r.Close()
	s.Add("connect the output", unix.SYS_DUP3, w.Fd(), 1, 0)
	_, pidfd, err := addExec(s, "/bin/sh", "-c", command).Start(attr)
	if w.Close(); err != nil {
		return "", err
	}
	defer unix.Close(pidfd)
	out, err := io.ReadAll(r)
	return strings.TrimSpace(string(out)), errors.Join(err, unix.Waitid(unix.P_PIDFD, pidfd, nil, unix.WEXITED, nil))
}

func TestScriptedSyscallsAffectOnlyTheChildProcess(t *testing.T) {
	before, _ := os.Getwd()
	s := &Script{}
	s.Add("fail", unix.SYS_CHDIR, "/no/such/directory").Tolerate(unix.EACCES, unix.ENOENT)
	s.Add("enter", unix.SYS_CHDIR, "/usr")
	s.Add("set the umask", unix.SYS_UMASK, 0o57)
	got, err := output(Attr{}, s, "pwd; umask; echo $A; grep SigBlk /proc/self/status")
	if want := "/usr\n0057\n1\nSigBlk:\t0000000000000000"; got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if now, _ := os.Getwd(); now != before {
		t.Errorf("the parent is in %s now", now)
	}
}

// TestSyscallGetsAllSixArguments uses a call whose last two arguments show in its result.
func TestSyscallGetsAllSixArguments(t *testing.T) {
	path := t.TempDir() + "/file"
	if err := os.WriteFile(path, []byte("abcdef"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	copyWith := func(flags int) *Script {
		return new(Script).Add("copy", unix.SYS_COPY_FILE_RANGE, f.Fd(), new(int64(1)), f.Fd(), new(int64(4)), 2, flags)
	}
	if got, err := output(Attr{}, copyWith(0), "cat "+path); got != "abcdbc" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := output(Attr{}, copyWith(1), "true"); !errors.Is(err, unix.EINVAL) {
		t.Errorf("with an unknown flag: %v", err)
	}
}

func TestSpawnErrorNamesTheStepThatFailed(t *testing.T) {
	intolerant := new(Script).Add("enter", unix.SYS_CHDIR, "/dev/null")
	intolerant.Tolerate(unix.ENOENT)
	for want, s := range map[string]*Script{
		"enter: not a directory":             addExec(intolerant, "/bin/sh"),
		"execute: no such file or directory": addExec(&Script{}, "/no/such/program"),
		"execute: a text has a zero byte":    addExec(&Script{}, "/bin/sh", "a\x00b"),
		"end without an exec":                {},
	} {
		if _, _, err := s.Start(Attr{}); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if _, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); !errors.Is(err, unix.ECHILD) {
		t.Errorf("a child is left: %v", err)
	}
	if err := intolerant.Run(); !errors.Is(err, unix.ENOTDIR) {
		t.Errorf("Run: %v", err)
	}
}

func TestChildIsProcess1OfItsNamespace(t *testing.T) {
	tiertest.Heavy(t, "makes a namespace")
	got, err := output(Attr{NewPID: true}, &Script{}, "echo $$")
	if errors.Is(err, unix.EPERM) {
		t.Skip("needs root that may make namespaces")
	}
	if got != "1" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

// TestChildrenStartCorrectlyDuringGarbageCollection: children read the parent's memory while its collector runs and its
// threads get signals.
func TestChildrenStartCorrectlyDuringGarbageCollection(t *testing.T) {
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for n := range 25 {
				want := strings.Repeat("x", 1+100*i+n)
				if got, err := output(Attr{}, &Script{}, "echo "+want); got != want || err != nil {
					t.Errorf("got %q, %v", got, err)
				}
				runtime.GC()
			}
		})
	}
	wg.Wait()
}

func TestMachineCodeOfTheInitProcessFitsItsSizeLimit(t *testing.T) {
	first := uintptr(unsafe.Pointer(initAddress()))
	if f, behind := runtime.FuncForPC(first), runtime.FuncForPC(first+initSize); !strings.Contains(f.Name(), "initCode") || behind.Entry() == first {
		t.Errorf("%s has more than %d bytes; raise initSize", f.Name(), initSize)
	}
}
