package copies

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// takenPortTTL is how long a port that another program uses is reported, so that the leader does not assign it again at
// once.
const takenPortTTL = 10 * time.Minute

// How long a copy waits for a busy static port before it counts as failed. listenerTimeout applies if another program
// listens on the port, and connectionTimeout if only connections use it. A closed connection may spend a minute in FIN_WAIT2
// and another in TIME_WAIT.
const (
	listenerTimeout   = 5 * time.Second
	connectionTimeout = 130 * time.Second
)

// takenPorts records when another program was last seen to hold each port. It belongs to
// one runner.
type takenPorts map[int]time.Time

// current returns the ports that were taken within takenPortTTL.
func (t takenPorts) current(now time.Time) []int {
	maps.DeleteFunc(t, func(_ int, at time.Time) bool { return now.Sub(at) >= takenPortTTL })
	return slices.Sorted(maps.Keys(t))
}

// checkPortsFree tries to bind each port that is assigned to the copy. It returns nil if all are free.
func (r *runner) checkPortsFree(assigned *copyAssignment) *workload.StartFailed {
	now := time.Now()
	for _, name := range slices.Sorted(maps.Keys(assigned.ports)) {
		port := assigned.ports[name]
		if isPortFree(port, assigned.app.Ports[name]) {
			delete(r.takenPorts, port)
			continue
		}

		if other, ok := r.m.copyAboutToReleasePort(port, assigned.id); ok {
			return &workload.StartFailed{Kind: workload.FailedWaiting, Why: fmt.Sprintf("waits for port %d (%s), which %s is about to leave", port, name, other)}
		}
		if assigned.app.Ports[name].Static != 0 {
			return staticPortInUseFailure(name, port, assigned.app.Ports[name])
		}
		r.takenPorts[port] = now
		return &workload.StartFailed{
			Kind: workload.FailedPort,
			Why:  fmt.Sprintf("port %d (%s) is taken on this host by something else; waits for another", port, name),
		}
	}
	return nil
}

// staticPortInUseFailure returns the failed start for a static port that cannot be bound.
func staticPortInUseFailure(name string, port int, declared intent.Port) *workload.StartFailed {
	if !hasListener(port) && (!declared.UDP() || isPortFree(port, intent.Port{Protocol: intent.ProtocolUDP})) {
		return &workload.StartFailed{
			Kind: workload.FailedTaken, Patience: connectionTimeout,
			Why: fmt.Sprintf("waits for port %d (%s), which has no listener but connections, as in TIME_WAIT for up to a minute; "+
				"a program that sets SO_REUSEADDR need not wait", port, name),
		}
	}
	return &workload.StartFailed{
		Kind: workload.FailedTaken, Patience: listenerTimeout,
		Why: fmt.Sprintf("port %d (%s) is taken on this host by something else; stop that, or choose another static port", port, name),
	}
}

// hasListener reports whether a TCP socket of this host listens on port. The kernel lists
// listeners first, so the connections of a busy host are not read.
func hasListener(port int) bool {
	const stateListen = "0A"
	suffix := fmt.Sprintf(":%04X", port)
	listed := func(path string) bool {
		f, err := os.Open(path)
		if err != nil {
			return false
		}
		defer f.Close()
		lines := bufio.NewScanner(f)
		lines.Scan() // skip the header line
		for lines.Scan() {
			fields := strings.Fields(lines.Text()) // number, local address, remote address, state
			if len(fields) < 4 || fields[3] != stateListen {
				break
			}
			if strings.HasSuffix(fields[1], suffix) {
				return true
			}
		}
		return false
	}
	return listed("/proc/self/net/tcp") || listed("/proc/self/net/tcp6")
}

// isPortFree reports whether port is unused on all addresses. It ignores errors other than "in use", such as a port that
// only root may bind: the copy gets those errors itself.
func isPortFree(port int, declared intent.Port) bool {
	free := func(socket io.Closer, err error) bool {
		if err == nil {
			socket.Close()
		}
		return !errors.Is(err, syscall.EADDRINUSE)
	}
	addr := net.JoinHostPort("", strconv.Itoa(port))
	return (!declared.TCP() || free(net.Listen("tcp", addr))) && (!declared.UDP() || free(net.ListenPacket("udp", addr)))
}

// copyAboutToReleasePort returns another copy of this host that holds port and is about to release it.
func (m *Manager) copyAboutToReleasePort(port int, id workload.CopyID) (workload.CopyID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other, r := range m.runners {
		if other == id || r.published.net.Namespace != "" || !containsPort(r.published.heldPorts, port) {
			continue
		}
		if o, wanted := m.assignments[other]; !wanted || !o.app.Run.HostNetwork() || !containsPort(o.ports, port) {
			return other, true
		}
	}
	return workload.CopyID{}, false
}

func containsPort(ports map[string]int, port int) bool {
	for _, p := range ports {
		if p == port {
			return true
		}
	}
	return false
}
