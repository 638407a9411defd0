package integration

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A client that has sent a request through the forwarder learns that the copy's host has lost power. Keep-alive probes do
// not find that, because the kernel sends none while data is unacknowledged.
func TestForwarderEndsAConnectionToALostHost(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	near, far := r.Hosts[0], r.Hosts[1]
	near.Flags = []string{"--services", "forward"}
	startLabelled(r)
	near.Must("apply", near.File("apps.hcl", echoApp("shop", `TO = "${app.db.http}"`, on(near))+echoApp("db", "", on(far))))

	shop, _ := awaitReady(t, near, "shop", 1)
	at, err := call(near, "tcp", fmt.Sprintf("%s:%d", near.Addr, shop.Copies[0].Ports["http"]), waittest.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	rig.Await(t, func() error {
		_, err := call(near, "tcp", at.to, time.Second)
		return err
	})
	conn, err := near.Dial(t.Context(), "tcp", at.to)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := askEcho(conn, waittest.Timeout); err != nil {
		t.Fatal(err)
	}

	far.Isolate()
	if _, err := askEcho(conn, time.Minute); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a request to a lost host ends with %v, want a reset", err)
	}
}
