package integration

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// BenchmarkScrape200 scrapes a host that leads and runs 200 copies of 20 apps. The floor is a
// request for its health on the same connection.
func BenchmarkScrape200(b *testing.B) {
	r := rig.New(b, 1)
	r.Start("--http", "127.0.0.1:7980")
	h := r.Hosts[0]
	var apps strings.Builder
	for i := range 20 {
		apps.WriteString(sleepers(fmt.Sprint("app", i), 10))
	}
	h.Must("apply", h.File("apps.hcl", apps.String()))
	client := &http.Client{Transport: &http.Transport{DialContext: h.Dial}}
	defer client.CloseIdleConnections()
	median := func(path string) (took time.Duration, body []byte) {
		times := make([]time.Duration, 101)
		for i := range times {
			begun := time.Now()
			resp, err := client.Get("http://127.0.0.1:7980" + path)
			if err != nil {
				b.Fatal(err)
			}
			body, _ = io.ReadAll(resp.Body)
			resp.Body.Close()
			times[i] = time.Since(begun)
		}
		slices.Sort(times)
		return times[len(times)/2], body
	}
	for b.Loop() {
		scrape, body := median("/metrics")
		floor, _ := median("/healthz")
		if n := strings.Count(string(body), "\nganglion_copy_memory_bytes{"); n != 200 {
			b.Fatalf("%d copies were measured", n)
		}
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(scrape.Seconds()*1e3, "scrape-ms")
		b.ReportMetric(floor.Seconds()*1e3, "health-ms")
		b.ReportMetric(float64(len(body))/1e3, "kB")
		if scrape > 20*time.Millisecond {
			b.Errorf("the median scrape took %s, want at most 20ms", scrape)
		}
	}
}
