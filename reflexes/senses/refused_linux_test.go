package senses

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// refuse makes a system call fail in the calling goroutine, for the rest of its life.
func refuse(call uint32, with unix.Errno) error {
	runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, Jf: 1, K: call},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(with)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program))); errno != 0 {
		return errno
	}
	return nil
}

// withoutInotify runs a sense as on a host whose inotify instances are used up.
type withoutInotify struct{ Sense }

func (s withoutInotify) Run(ctx context.Context, emit Emit) error {
	if err := refuse(unix.SYS_INOTIFY_INIT1, unix.EMFILE); err != nil {
		return err
	}
	return s.Sense.Run(ctx, emit)
}

func TestFilesArePolledWithoutInotify(t *testing.T) {
	var log bytes.Buffer
	file, dir := filepath.Join(t.TempDir(), "cert.pem"), t.TempDir()
	if err := os.Chtimes(dir, time.Time{}, time.Unix(1, 0)); err != nil { // a change within the clock's step would not show
		t.Fatal(err)
	}
	cfg := FilesConfig{Target: "cert", Paths: []string{file, dir}, Now: bootNow, Relook: 100 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(&log, nil))}
	e := listen(t, withoutInotify{must[*Files](t)(NewFiles(cfg))})
	e.waitFor(reflexes.SenseCount, "cert", is(reflexes.Int(0)))
	for written, subject := range map[string]string{file: file, filepath.Join(dir, "new.conf"): dir} {
		if err := os.WriteFile(written, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		e.waitFor(reflexes.SenseSubject, "cert", is(reflexes.Text(subject)))
	}
	e.stop()
	if !strings.Contains(log.String(), "fs.inotify.max_user_instances") {
		t.Errorf("the log names no remedy: %s", &log)
	}
}

func TestOOMIsSensedWithoutInotify(t *testing.T) {
	dir, _ := memoryGroup(t)
	cmd, eat := hog(t, true, dir)
	e := listen(t, withoutInotify{newOOM(t, copiesOf(Copy{ID: "web/1", PID: cmd.Process.Pid}))})
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(0)))
	eat()
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(1)))
}

func TestDiskSenseFollowsNoSymlinksIfOpenat2IsUnavailable(t *testing.T) {
	top := t.TempDir()
	if err := os.MkdirAll(top+"/var/lib", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/proc", top+"/var/link"); err != nil {
		t.Fatal(err)
	}
	if err := refuse(unix.SYS_OPENAT2, unix.ENOSYS); err != nil {
		t.Fatal(err)
	}
	for path, readable := range map[string]bool{"/var": true, "/var/lib": true, "/var/link": false, "/var/link/sys": false} {
		d := localDisk{procfs.Mount{Point: top}, top + path}
		var st unix.Statfs_t
		if err := d.statfs(&st); (err == nil) != readable {
			t.Errorf("%s: %v", path, err)
		}
	}
}
