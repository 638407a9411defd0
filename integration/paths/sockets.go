package paths

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// The outcomes of a connection that gets no answer.
const (
	refused = "refused"
	silence = "silence"
)

const (
	answerLimit  = 15 * time.Second
	silenceLimit = time.Second

	// Both sizes are above any MTU.
	streamSize   = 20000
	datagramSize = 4000
)

// serve answers TCP and UDP in the network of p, with p's name and the client's address.
func serve(t testing.TB, p Place, at string) {
	t.Helper()
	var streams net.Listener
	var datagrams net.PacketConn
	err := rig.In(p.Netns, func() (err error) {
		if streams, err = net.Listen("tcp4", at); err == nil {
			datagrams, err = net.ListenPacket("udp4", at)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { streams.Close(); datagrams.Close() })
	answer := func(client net.Addr, size int) []byte {
		return fmt.Appendf(nil, "%-*s", size, p.Name+" sees "+netip.MustParseAddrPort(client.String()).Addr().String())
	}
	go func() {
		for conn, err := streams.Accept(); err == nil; conn, err = streams.Accept() {
			go func() {
				defer conn.Close()
				_, _ = conn.Write(answer(conn.RemoteAddr(), streamSize)) // the client judges
			}()
		}
	}()
	go func() {
		buf := make([]byte, datagramSize)
		for _, client, err := datagrams.ReadFrom(buf); err == nil; _, client, err = datagrams.ReadFrom(buf) {
			_, _ = datagrams.WriteTo(answer(client, datagramSize), client)
		}
	}()
}

// ask returns the answer of a server, refused, silence, or another error.
func ask(from Place, network, to string, limit time.Duration) string {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	conn, err := rig.DialIn(ctx, from.Netns, network, to)
	buf := make([]byte, streamSize)
	if err == nil {
		defer conn.Close()
		err = conn.SetDeadline(time.Now().Add(answerLimit))
	}
	if err == nil && network == "udp" {
		buf = buf[:datagramSize]
		_, err = conn.Write(buf)
	}
	if err == nil {
		_, err = io.ReadFull(conn, buf)
	}
	switch failed, _ := errors.AsType[net.Error](err); {
	case err == nil:
		return strings.TrimSpace(string(buf))
	case errors.Is(err, syscall.ECONNREFUSED):
		return refused
	case failed != nil && failed.Timeout():
		return silence
	}
	return err.Error()
}

// Sh runs a script of the test's machine in the network of p, and returns its output.
func Sh(t testing.TB, p Place, script string) string {
	t.Helper()
	out, err := tiertest.Stdout(exec.Command("nsenter", "--net="+p.Netns, "sh", "-ec", script))
	if err != nil {
		t.Fatalf("in %s: %s: %v\n%s", p.Name, script, err, out)
	}
	return out
}
