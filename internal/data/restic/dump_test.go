//go:build linux

package restic

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyAWholeDumpIsSaved(t *testing.T) {
	r := quick(t)
	rows := strings.Repeat("row\n", 1<<18) // more than a socket holds, so restic has read some
	dump := func(text string, end error) (Snapshot, error) {
		return r.Backup(t.Context(), Backup{BackupSource: db, Dump: func(_ context.Context, w io.Writer) error {
			_, err := io.WriteString(w, text)
			return errors.Join(err, end)
		}})
	}
	_, err := dump(rows, errors.New("exit 1"))
	wantError(t, err, KindOther, "dump: exit 1")
	if locks := output(t, byHand(r, "list", "locks", "--no-lock", "--quiet")); locks != "" {
		t.Errorf("restic has left the locks %s", locks)
	}
	_, err = dump("", nil)
	wantError(t, err, KindOther, "written nothing")
	made, err := dump(rows+"end", nil)
	must(t, err)
	if list, err := r.Snapshots(t.Context()); err != nil || len(list) != 1 || list[0].ID != made.ID || !list[0].Dump {
		t.Errorf("the snapshots are %+v, %v", list, err)
	}
	if got := output(t, byHand(r, "dump", "--quiet", made.ID, DumpName)); got != rows+"end" {
		t.Errorf("the dump has %d bytes, want %d", len(got), len(rows)+3)
	}
}

// end closes this process's descriptors, as its death would.
func TestDumpInputSurvivesTheAgentsDeath(t *testing.T) {
	cmd := exec.Command("sleep", "1000")
	silent := func(ctx context.Context, _ io.Writer) error { <-ctx.Done(); return nil }
	end, err := feedStdin(t.Context(), cmd, silent, func(err error) { t.Errorf("an input that was cancelled counts as failed: %v", err) })
	must(t, err)
	input, err := unix.FcntlInt(cmd.Stdin.(interface{ Fd() uintptr }).Fd(), unix.F_DUPFD_CLOEXEC, 0)
	must(t, errors.Join(err, cmd.Start()))
	defer func() { _, _, _ = unix.Close(input), cmd.Process.Kill(), cmd.Wait() }()
	end()
	if n, _, err := unix.Recvfrom(input, make([]byte, 1), unix.MSG_DONTWAIT); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("the child reads %d bytes, %v", n, err)
	}
}

func TestFailedDumpInterruptsResticOnlyAfterItHasTakenItsLock(t *testing.T) {
	lock := filepath.Join(t.TempDir(), "lock")
	cmd := exec.Command("sh", "-c", `touch "$0"; exec cat`, lock)
	lockAtStop := make(chan error, 1)
	stop := func(error) {
		_, err := os.Stat(lock)
		lockAtStop <- err
	}

	end, err := feedStdin(t.Context(), cmd, func(context.Context, io.Writer) error { return errors.New("exit 1") }, stop)
	must(t, err)
	defer end()
	must(t, cmd.Start())
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	must(t, <-lockAtStop)
}
