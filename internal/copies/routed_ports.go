package copies

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

const portProbeTimeout = time.Second

var errOnlyLoopback = errors.New("it listens on loopback alone, in its own network, so the ingress cannot reach it; make it listen on 0.0.0.0")

// portsResult is the result of a probe of the routed ports, with the context of the instance that was probed.
type portsResult struct {
	instanceCtx context.Context
	result      workload.PortsProbed
}

// beginPortsProbe connects to each routed port in the background, and sends the result to portsResults.
func (c *healthChecker) beginPortsProbe(assigned copyAssignment) {
	instanceCtx, target := c.instanceCtx, c.targetOf(assigned)
	if c.net.Namespace != "" && c.net.Addr.IsValid() {
		target.Dial = refusingLoopback(target.Dial)
	}
	c.wg.Go(func() {
		select {
		case c.portsResults <- portsResult{instanceCtx, c.probePorts(instanceCtx, assigned, target)}:
		case <-instanceCtx.Done():
		}
	})
}

// probePorts returns the result of the first routed port that accepts no connection.
func (c *healthChecker) probePorts(instanceCtx context.Context, assigned copyAssignment, target senses.Target) workload.PortsProbed {
	for _, name := range workload.RoutedPorts(assigned.app) {
		number := strconv.Itoa(assigned.ports[name])
		connect := func(ctx context.Context) error {
			run, err := senses.NewProbe(intent.Check{Type: intent.CheckTCP, Port: name}, target)
			if err == nil {
				err = run(ctx)
			}
			if errors.Is(err, syscall.ECONNREFUSED) {
				return errors.New("nothing listens at port " + number)
			}
			return err
		}

		result := c.runProbe(instanceCtx, probe{app: assigned.id.App, run: connect, timeout: portProbeTimeout})
		if result.Timeout {
			result.Why = "port " + number + " does not answer"
		}
		if result.Outcome != workload.Passed {
			return workload.PortsProbed{Outcome: result.Outcome, Why: fmt.Sprintf("waits for port %s, which has a route: %s", name, result.Why)}
		}
	}
	return workload.PortsProbed{Outcome: workload.Passed}
}

type dialPortFunc = func(ctx context.Context, port string) (net.Conn, error)

// refusingLoopback wraps the dialer of a copy with its own network. A check may reach that copy's loopback; the ingress cannot.
func refusingLoopback(dial dialPortFunc) dialPortFunc {
	return func(ctx context.Context, port string) (net.Conn, error) {
		conn, err := dial(ctx, port)
		if err != nil {
			return nil, err
		}
		if to, isTCP := conn.RemoteAddr().(*net.TCPAddr); isTCP && to.IP.IsLoopback() {
			conn.Close()
			return nil, errOnlyLoopback
		}
		return conn, nil
	}
}
