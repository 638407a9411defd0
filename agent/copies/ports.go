package copies

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
)

// portMemory is how long a taken port is reported, so that the leader does not assign it
// again at once.
const portMemory = 10 * time.Minute

// takenPorts records when another program was last seen to hold each port. It belongs to
// one runner.
type takenPorts map[int]time.Time

// current returns the ports that were taken within portMemory.
func (b takenPorts) current(now time.Time) []int {
	maps.DeleteFunc(b, func(_ int, at time.Time) bool { return now.Sub(at) >= portMemory })
	return slices.Sorted(maps.Keys(b))
}

// probePorts tries to bind each port of an order. It returns nil if all are
// free.
func (r *runner) probePorts(o *order) *workload.StartFailed {
	now := time.Now()
	for _, name := range slices.Sorted(maps.Keys(o.ports)) {
		port := o.ports[name]
		if portFree(port, o.app.Ports[name]) {
			delete(r.taken, port)
			continue
		}
		if other, ok := r.m.portHolder(port, o.id); ok {
			return &workload.StartFailed{Kind: workload.FailedWaiting, Why: fmt.Sprintf("waits for port %d (%s), which %s is about to leave", port, name, other)}
		}
		if o.app.Ports[name].Static != 0 {
			return &workload.StartFailed{Kind: workload.FailedForGood, Why: fmt.Sprintf("port %d (%s) is taken on this host by something else; stop that, or choose another static port", port, name)}
		}
		r.taken[port] = now
		return &workload.StartFailed{Kind: workload.FailedPort, Why: fmt.Sprintf("port %d (%s) is taken on this host by something else; waits for another", port, name)}
	}
	return nil
}

// portFree reports whether port is unused on all addresses. It ignores errors other than
// "in use", such as a port that only root may bind: the copy meets those itself.
func portFree(port int, declared intent.Port) bool {
	free := func(socket io.Closer, err error) bool {
		if err == nil {
			socket.Close()
		}
		return !errors.Is(err, syscall.EADDRINUSE)
	}
	addr := net.JoinHostPort("", strconv.Itoa(port))
	return (!declared.TCP() || free(net.Listen("tcp", addr))) && (!declared.UDP() || free(net.ListenPacket("udp", addr)))
}

// portHolder returns another copy of this host that holds port and is about to release it.
func (m *Manager) portHolder(port int, id workload.CopyID) (workload.CopyID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other, r := range m.runners {
		if other == id || !contains(r.view.held, port) {
			continue
		}
		if o, wanted := m.orders[other]; !wanted || !contains(o.ports, port) {
			return other, true
		}
	}
	return workload.CopyID{}, false
}

func contains(ports map[string]int, port int) bool {
	for _, p := range ports {
		if p == port {
			return true
		}
	}
	return false
}
