package trust

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestMeshPortAnswersAnEchoAndReleasesTheConnection(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	m, err := NewMux(MuxConfig{Listener: ln, TLS: newMesh(t, "mesh-a").identity(t, "h1", RoleAgent).ServerTLS(ALPNRaft)})
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()

	for _, large := range []bool{false, true} {
		must(t, Echo(ctx, rawDial(t, m), large))
	}
	waittest.Until(t, "no connection is left", func() bool { conns, _, _ := m.counts(); return conns == 0 })
	cancel()
	must(t, <-done)
}

func TestEchoProbeDistinguishesAClosedConnectionFromATimeout(t *testing.T) {
	near, far := net.Pipe()
	far.Close()
	if err := Echo(t.Context(), near, true); !errors.Is(err, ErrNoEcho) {
		t.Errorf("a port that closes: %v", err)
	}

	near, far = net.Pipe()
	defer far.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if err := Echo(ctx, near, true); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a port that is silent: %v", err)
	}
}
