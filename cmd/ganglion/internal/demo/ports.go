//go:build linux

package demo

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
)

// hostPorts are the ports of one host of a Mesh. The range from first to last is for its copies.
type hostPorts struct {
	gossip, mesh, nats, cluster int
	first, last                 int
}

func (p hostPorts) agentPorts() []int { return []int{p.gossip, p.mesh, p.nats, p.cluster} }

// The ports of a Mesh lie below the kernel's ephemeral range. An outgoing connection
// could otherwise take the port of an agent that is being restarted.
const (
	agentPortMin, agentPortMax = 11000, 19500
	copyPortMin, copyPortMax   = 20000, 29999
	copyPortsEach              = 200
)

// choosePorts finds free ports for n hosts, at random, so that two meshes on one machine
// rarely collide.
func choosePorts(n int) ([]hostPorts, error) {
	out := make([]hostPorts, n)
	next := agentPortMin + rand.IntN(agentPortMax-agentPortMin-100*n)
	first := copyPortMin + rand.IntN(copyPortMax-copyPortMin-n*copyPortsEach)
	for i := range out {
		for _, p := range []*int{&out[i].gossip, &out[i].mesh, &out[i].nats, &out[i].cluster} {
			for !isPortFree(next) {
				if next++; next > agentPortMax {
					return nil, errors.New("find free ports: there are none")
				}
			}
			*p = next
			next++
		}
		out[i].first = first + i*copyPortsEach
		out[i].last = out[i].first + copyPortsEach - 1
	}
	return out, nil
}

// isPortFree reports whether a port of the loopback can be listened on, by TCP and
// UDP.
func isPortFree(port int) bool {
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer l.Close()
	u, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	u.Close()
	return true
}
