package copies

import (
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// linger holds a port as a connection in TIME_WAIT does: without SO_REUSEADDR and without a
// listener. Unlike such a connection, it ends when the test says so.
func linger(t *testing.T) (port int, free func()) {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	free = sync.OnceFunc(func() { syscall.Close(fd) })
	t.Cleanup(free)
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	addr, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return addr.(*syscall.SockaddrInet4).Port, free
}

func TestCopyWaitsForAStaticPort(t *testing.T) {
	for why, c := range map[string]struct {
		hold       func(*testing.T) (int, func())
		held, late time.Duration
	}{
		"by something else": {occupy, 2 * time.Second, 300 * time.Millisecond},
		"SO_REUSEADDR":      {linger, listenerTimeout + time.Second, time.Second},
	} {
		number, free := c.hold(t)
		bubble(t, func(t *testing.T, r *rig) {
			web := copyOf("web", 0)
			r.set(assign("web", 0, 1, port("http", number, true)))
			pass(c.held)
			if rep := r.report(web); rep.State != topology.CopyPending || rep.Failed || !strings.Contains(rep.Why, why) {
				t.Errorf("%s: while the port is held: %+v", why, rep)
			}
			free()
			pass(c.late)
			if rep := r.report(web); rep.State != topology.CopyRunning || slices.Contains(r.told(web), "needs_human") {
				t.Errorf("%s: once the port is free: %+v, events %v", why, rep, r.told(web))
			}
		})
	}
}
