// Package porttest reserves TCP ports for test servers that must know their port before they listen, or that come back to it.
package porttest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
)

// The kernel gives no port of this range to a connection or to a listener at port 0, and no copy gets one by default.
const (
	firstPort = 12000
	portCount = 8000
)

// Reserve returns a port that is free on 127.0.0.1. No other test of this machine gets it until this one ends.
func Reserve(t testing.TB) int {
	t.Helper()
	for range portCount {
		port := firstPort + rand.IntN(portCount)
		claim, err := net.ListenPacket("unixgram", fmt.Sprint("@ganglion-test-port-", port))
		if err != nil {
			continue
		}
		t.Cleanup(func() { claim.Close() })

		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			l.Close()
			return port
		}
	}
	t.Fatalf("reserve a port: all from %d to %d are taken", firstPort, firstPort+portCount-1)
	return 0
}
