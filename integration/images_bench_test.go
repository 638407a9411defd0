package integration

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// BenchmarkImage measures from the start of apply until an image of 600 MB runs on five hosts,
// beside one cp of its archive and one plain HTTP download, both flushed. Then it measures a new
// version with one more layer of 2 MB.
func BenchmarkImage(b *testing.B) {
	const hosts = 5
	first := images.Variant(b, "redis", noise(b, "opt/load", 560, 1e6)) // redis has 40 MB
	second := images.Extend(b, first, noise(b, "opt/patch", 1, 2e6))
	info, err := os.Stat(first)
	if err != nil {
		b.Fatal(err)
	}
	flush(b, first)
	flush(b, second)
	r := rig.New(b, hosts)
	r.Start()
	awaitAllVoters(b, r)
	for b.Loop() {
		cp := copyOnce(b, []string{first})
		plain := plainHTTP(b, filepath.Dir(first), []string{first}, 1)
		applied, came := applyImage(b, r, first)
		updated, cameAgain := applyImage(b, r, second)
		b.ReportMetric(applied.Seconds(), "apply-s")
		b.ReportMetric(float64(came)/float64(info.Size()), "bytes/image") // 4 of 5 hosts is the least
		b.ReportMetric(cp.Seconds(), "cp-s")
		b.ReportMetric(plain.Seconds(), "http-s")
		b.ReportMetric(applied.Seconds()/plain.Seconds(), "apply/http")
		b.ReportMetric(updated.Seconds(), "update-s")
		b.ReportMetric(float64(cameAgain)/1e6, "update-MB")
	}
	b.ReportMetric(0, "ns/op")
}

// noise returns n files below dir that cannot be compressed.
func noise(b *testing.B, dir string, n int, size int64) map[string][]byte {
	files := map[string][]byte{}
	for i := range n {
		var content bytes.Buffer
		bulk(b, &content, uint64(n+i), size)
		files[fmt.Sprintf("%s/%d", dir, i)] = content.Bytes()
	}
	return files
}

// applyImage runs an archive on every host. It returns the time, and the bytes that the hosts received.
func applyImage(b *testing.B, r *rig.Rig, archive string) (took time.Duration, came int64) {
	file := r.Hosts[0].File("image.hcl", fmt.Sprintf(`app "large" {
  per_host = true
  run {
    image = %q
  }
  stop {
    delay = "1ms"
  }
  update {
    parallel    = 10
    healthy_for = "100ms"
    deadline    = "20m"
  }
}`, archive))
	for _, h := range r.Hosts {
		came -= received(b, h)
	}
	begun := time.Now()
	r.Hosts[0].Must("apply", file)
	took = time.Since(begun)
	for _, h := range r.Hosts {
		came += received(b, h)
	}
	if st, err := status(r.Hosts[0], "large"); err != nil || st.Ready != len(r.Hosts) {
		b.Fatalf("want a ready copy on each host: %v: %+v", err, st)
	}
	return took, came
}
