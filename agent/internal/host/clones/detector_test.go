package clones

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// The original may run the first release, which lacks the route. Its key is enough to identify
// it.
func TestClonedHostDetectsItsOriginalThatRunsTheFirstRelease(t *testing.T) {
	id, _, err := enrolment.NewMesh("m", "h1", state.Level, trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	mux, err := trust.NewMux(trust.MuxConfig{Listener: l, TLS: id.ServerTLS(trust.ALPNH2)})
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{
		Handler: http.NotFoundHandler(), ReadHeaderTimeout: time.Second,
		TLSConfig: &tls.Config{NextProtos: []string{trust.ALPNH2}, MinVersion: tls.VersionTLS13},
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	defer srv.Close()
	running.Go(func() { _ = mux.Run(ctx) })
	running.Go(func() { _ = srv.Serve(mux.Listener(trust.ALPNH2)) })

	links := mesh.NewHostConnections(id, mesh.TCP{})
	defer links.Close()
	original := l.Addr().String()
	d := IdentityConflict{HostID: id.Credentials().HostID, Addr: "127.0.0.2:1", Peers: []string{original}}
	if got := FindIdentityOwner(t.Context(), links, "life", "h1", d, false); got != original {
		t.Errorf("the identity is used at %q, want %q", got, original)
	}
	d.HostID = "another"
	if got := FindIdentityOwner(t.Context(), links, "life", "h1", d, false); got != "" {
		t.Errorf("another host at %s is taken for the original", got)
	}
}
