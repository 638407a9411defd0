package integration

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// The ingress has kept connections to two copies on the leader when that host loses its power.
func TestIngressFailsOverFromTheBackendsOfADeadHost(t *testing.T) {
	tiertest.Timed(t)
	image, r := images.Archive(t, "static"), rig.New(t, 3)
	r.Start()
	victim := r.Leader()
	front := r.Hosts[(slices.Index(r.Hosts, victim)+1)%3]
	front.Must("apply", front.File("web.hcl", serverApp("web", image, "own", ":9090", "count = 6\nroute \"web.test\" { tls = \"off\" }")))
	awaitBackends(t, front, "web", 6)
	web := http.Client{Timeout: 6 * time.Second, Transport: &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return front.Dial(ctx, network, front.Addr+":80")
		},
	}}
	defer web.CloseIdleConnections()
	get := func() error {
		resp, err := web.Get("http://web.test/health")
		if err != nil {
			return err
		}
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	}
	rig.Await(t, get)
	took := make([]time.Duration, 400)
	var requests sync.WaitGroup
	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	for i := range took {
		if <-pace.C; i == 50 {
			victim.Crash()
		}
		requests.Go(func() {
			begun := time.Now()
			if err := get(); err != nil {
				t.Errorf("request %d: %v", i, err)
			}
			took[i] = time.Since(begun)
		})
	}
	requests.Wait()
	t.Logf("the slowest of %d requests took %s", len(took), slices.Max(took))
}
