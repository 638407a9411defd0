//go:build linux

package https

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// broken is the greeting of a version whose check passes, and whose path /page answers 500.
const broken = "broken"

func TestAVersionWhosePagesFailIsRolledBack(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	r.Hosts[1].Flags = []string{"--voter", "never"}
	r.Start("--http", "0.0.0.0:7980")
	h1, h2 := r.Hosts[0], r.Hosts[1]
	file := func(greeting string) string {
		app := webApp(t, "web", greeting, "count = 2\n"+route("web.test", "off"))
		return h1.File("web.hcl", strings.Replace(app, `update { healthy_for = "100ms" }`, "update {\nhealthy_for = \"3s\"\nmax_error_rate = \"5%\"\n}", 1))
	}
	h1.Must("apply", file("hello"))
	const page = "http://web.test/page"
	client := browser(h1, h2.Addr, nil) // h2 does not lead, so its counts travel in reports
	awaitAnswer(t, client, page, "hello")

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	var sent, failed atomic.Int64
	defer load.Wait()
	defer stop()
	for range 4 {
		load.Go(func() {
			for pace := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-pace {
				if sent.Add(1); expect(client, http.MethodGet, page, "") != nil {
					failed.Add(1)
				}
			}
		})
	}
	began := time.Now()
	_, message, code := h1.CLI("apply", file(broken))
	stop()
	load.Wait()
	t.Logf("after %s, %d of %d requests have failed: %s", time.Since(began), failed.Load(), sent.Load(), message)
	verdict := regexp.MustCompile(`web was rolled back .*: \d+ of \d+ requests to version (\w+) ended with status 5xx \(100 %\); update.max_error_rate is 5 %`).FindStringSubmatch(message)
	if code == 0 || verdict == nil {
		t.Fatalf("apply ended with %d", code)
	}
	waittest.For(t, "only the first version answers", func() (err error) {
		for i := 0; i < 10 && err == nil; i++ {
			err = expect(client, http.MethodGet, page, "hello")
		}
		return err
	})

	waittest.For(t, "the usage and the metrics of h2 agree", func() error {
		var usage []api.HostUsage
		if err := h1.Get("/v1/usage", &usage); err != nil || len(usage) != 2 {
			return fmt.Errorf("usage: %+v, %v", usage, err)
		}
		var all api.Traffic
		for _, traffic := range usage[1].Traffic {
			all = all.Plus(traffic)
		}
		if _, timed := all.Quantile(0.95); !timed || all.Requests() < uint64(sent.Load()) || all.Errors() == 0 || len(usage[0].Traffic) != 1 {
			return fmt.Errorf("usage: %+v", usage)
		}
		resp, err := client.Get("http://h2:7980/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		scrape, _ := io.ReadAll(resp.Body)
		for _, series := range []string{`requests_total{app="web",code="500",version=%q} %d`, `request_duration_seconds_count{app="web",version=%q} %d`} {
			if want := fmt.Sprintf("ganglion_ingress_"+series+"\n", verdict[1], all.Codes[500]); !strings.Contains(string(scrape), want) {
				return fmt.Errorf("the scrape lacks %s%s", want, scrape)
			}
		}
		return nil
	})
}
