//go:build linux

package restic

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The server leaves the upload of data unanswered, and answers all probes.
func TestStalledResticIsStopped(t *testing.T) {
	stalled := make(chan struct{})
	stall := sync.OnceFunc(func() { close(stalled) })
	r := serveREST(t, quick(t), func(_ http.ResponseWriter, req *http.Request) bool {
		if req.Method != http.MethodPost || !strings.HasPrefix(req.URL.Path, "/data/") {
			return false
		}
		io.Copy(io.Discard, req.Body)
		stall()
		<-req.Context().Done()
		return true
	})
	r.wait = func(ctx context.Context, _ time.Duration) bool { // time flies once the upload hangs
		select {
		case <-stalled:
		case <-ctx.Done():
		}
		return ctx.Err() == nil
	}
	_, err := r.Backup(t.Context(), source(t, db))
	wantError(t, err, KindUnreachable, "no progress for 10 minutes")
}

// A shell stands for a restic that moves a little data now and then, as on a busy host.
func TestSlowResticIsNotStopped(t *testing.T) {
	cmd := exec.Command("sh", "-c", "while read n; do head -c $n /dev/zero >/dev/null; echo; done")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	defer func() { in.Close(); cmd.Wait() }()
	var m progressMeter
	m.pid.Store(int64(cmd.Process.Pid))
	m.setPriority(0, ioprioIdle)

	looks, raised := 0, 0
	var r Repository // its probes fail, but not as unreachable
	r.wait = func(context.Context, time.Duration) bool {
		looks++
		m.noteLine(fmt.Appendf(nil, `{"message_type":"status","seconds_elapsed":%d,"bytes_done":%d}`, looks, min(looks/(stallChecks-1), 3)))
		if class, _, _ := unix.Syscall(unix.SYS_IOPRIO_GET, 1, uintptr(cmd.Process.Pid), 0); class != ioprioIdle {
			raised++
		}
		if looks == 4*(stallChecks-1) || looks == 5*(stallChecks-1) {
			fmt.Fprintln(in, minProgressBytes)
			bufio.NewReader(out).ReadString('\n')
		}
		return looks < 10*stallChecks
	}
	if err := r.watchForStall(t.Context(), command{meter: &m}); err == nil || looks != 5*(stallChecks-1)+stallChecks {
		t.Errorf("after %d looks: %v", looks, err)
	}
	if raised < looks/3 || raised > looks/2 {
		t.Errorf("it had normal priority at %d of %d looks, want the second half of each silence", raised, looks)
	}
}
