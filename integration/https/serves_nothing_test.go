//go:build linux

package https

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// deaf is the greeting of a version that runs and never listens.
const deaf = "deaf"

func wantRollback(t *testing.T, h *rig.Host, file, reason string) {
	t.Helper()
	out, message, code := h.CLI("apply", file)
	if code != 1 || !regexp.MustCompile(`was rolled back .*`+reason).MatchString(message) {
		t.Fatalf("apply ended with %d, want a rollback for %q:\n%s%s", code, reason, out, message)
	}
}

func TestAVersionThatNeverListensIsRolledBack(t *testing.T) {
	t.Parallel()
	h1, h2 := leaderAndAgent(t)
	file := func(greeting, deadline string) string {
		edit := strings.NewReplacer(`check "http" {}`, "", `healthy_for = "100ms"`, fmt.Sprintf("\nhealthy_for = \"100ms\"\ndeadline = %q\n", deadline))
		return h1.File("web.hcl", edit.Replace(webApp(t, "web", greeting, route("web.test", "off"))))
	}
	h1.Must("apply", file("hello", "2m"))
	wantRollback(t, h1, file(deaf, "5s"), `waits for port http, which has a route: nothing listens at port \d+`)
	awaitAnswer(t, browser(h1, h2.Addr, nil), "http://web.test/", "hello")
}

// A check also passes at the copy's own loopback, which the ingress cannot reach.
func TestAVersionThatListensOnlyInsideItsOwnNetworkIsRolledBack(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2 := leaderAndAgent(t)
	file := func(listen, deadline string) string {
		return h1.File("own.hcl", fmt.Sprintf(`app "own" {
  run {
    image   = %q
    network = "own"
    args    = ["-listen", %q]
  }
  port "http" { static = 9090 }
  check "tcp" {}
  update {
    healthy_for = "100ms"
    deadline    = %q
  }
  %s
}`, image, listen, deadline, route("own.test", "off")))
	}
	h1.Must("apply", file(":9090", "2m"))
	wantRollback(t, h1, file("127.0.0.1:9090", "10s"), `waits for port http, .*make it listen on 0\.0\.0\.0`)
	awaitAnswer(t, browser(h1, h2.Addr, nil), "http://own.test/health", "")
}

// visitor returns a client of the ingress of h that has the address 127.0.0.n.
func visitor(h *rig.Host, n byte) *http.Client {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, n)}}
	return &http.Client{Timeout: waittest.Timeout, Transport: &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
			err = rig.In(h.Netns(), func() (err error) {
				conn, err = dialer.DialContext(ctx, network, net.JoinHostPort(h.Addr, "80"))
				return err
			})
			return conn, err
		},
	}}
}

func TestAVersionWhosePagesFailIsRolledBackByDefault(t *testing.T) {
	t.Parallel()
	h1, h2 := leaderAndAgent(t)
	file := func(greeting, update string) string {
		app := webApp(t, "web", greeting, "count = 3\n"+route("web.test", "off"))
		return h1.File("web.hcl", strings.Replace(app, `healthy_for = "100ms"`, update, 1))
	}
	h1.Must("apply", file("hello", `healthy_for = "100ms"`))
	const page = "http://web.test/page"
	awaitAnswer(t, visitor(h2, 2), page, "hello") // h2 does not lead, so its counts travel in reports

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	for n := range byte(4) {
		load.Go(func() {
			client := visitor(h2, 2+n)
			for pace := time.Tick(40 * time.Millisecond); ctx.Err() == nil; <-pace {
				_ = expect(client, http.MethodGet, page, "") // the mesh judges the answers
			}
		})
	}
	wantRollback(t, h1, file(broken, ""), `\d+ of \d+ requests to version \w+ failed, while the old copies served \d+ of \d+`)

	client := visitor(h2, 9)
	waittest.For(t, "only the first version answers", func() (err error) {
		for i := 0; i < 10 && err == nil; i++ {
			err = expect(client, http.MethodGet, page, "hello")
		}
		return err
	})
}
