package integration

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/packages/image/source"
)

// BenchmarkImage measures from the start of apply until an image of 600 MB runs on five hosts,
// beside the floor of pipeToTar. Then it measures a new version with one more layer of 2 MB.
// GANGLION_BENCH_PACKAGE_MB sets the size of the largest layer.
func BenchmarkImage(b *testing.B) {
	const hosts = 5
	first := images.Variant(b, "redis", noise(b, "opt/load", packageMB(b, 560), 1e6)) // redis has 40 MB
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
		floor, flushed := pipeToTar(b, first, hosts)
		cpu := -agentsCPU(b, r)
		applied, came := applyImage(b, r, first)
		cpu += agentsCPU(b, r)
		updated, cameAgain := applyImage(b, r, second)
		b.ReportMetric(applied.Seconds(), "apply-s")
		b.ReportMetric(cpu.Seconds(), "agents-cpu-s")
		b.ReportMetric(float64(came)/float64(info.Size()), "bytes/image") // 4 of 5 hosts is the least
		b.ReportMetric(floor.Seconds(), "floor-s")
		b.ReportMetric(flushed.Seconds(), "flushed-floor-s")
		b.ReportMetric(applied.Seconds()/floor.Seconds(), "apply/floor")
		b.ReportMetric(applied.Seconds()/flushed.Seconds(), "apply/flushed-floor")
		b.ReportMetric(updated.Seconds(), "update-s")
		b.ReportMetric(float64(cameAgain)/1e6, "update-MB")
	}
	b.ReportMetric(0, "ns/op")
}

func agentsCPU(b *testing.B, r *rig.Rig) (sum time.Duration) {
	for _, h := range r.Hosts {
		sum += rig.CPUTime(b, h.Pid())
	}
	return sum
}

// pipeToTar measures how long the hosts take to download the layers of an archive concurrently over
// loopback, without encryption, each layer piped through SHA-256 into tar. Flushed includes one
// flush of the file system at the end, because an agent has its layers on disk before a copy starts.
// The files stay until the benchmark ends, so that apply does not get their warm memory.
func pipeToTar(b *testing.B, archive string, hosts int) (took, flushed time.Duration) {
	src, err := source.FromFile(b.Context(), archive, []string{runtime.GOARCH})
	if err != nil {
		b.Fatal(err)
	}
	defer src.Close()

	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		layer, err := src.Open(r.Context(), r.URL.Path[1:])
		if err == nil {
			defer layer.Close()
			_, err = io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{layer}, make([]byte, 256<<10))
		}
		if err != nil {
			b.Error(err)
		}
	}))
	defer srv.Close()

	flushAll := func() {
		if out, err := exec.Command("sync", "--file-system", archive).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
	flushAll()

	begun := time.Now()
	var all sync.WaitGroup
	for range hosts {
		dir := b.TempDir()
		all.Go(func() {
			for _, l := range src.Image.Platforms[0].Layers {
				if err := untarURL(srv.URL+"/"+l.Digest, l.Digest, dir); err != nil {
					b.Error(err)
				}
			}
		})
	}
	all.Wait()
	took = time.Since(begun)
	flushAll()
	return took, time.Since(begun)
}

// untarURL hashes in this process, because sha256sum may not use the processor's instructions for it.
func untarURL(url, digest, dir string) error {
	resp, err := http.Get(url) //nolint:gosec // of our own server
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	sum := sha256.New()
	cmd := exec.Command("tar", "--extract", "--ignore-zeros", "--record-size=64K", "--read-full-records", "--directory", dir)
	cmd.Stdin = io.TeeReader(resp.Body, sum)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("tar: %w: %s", err, out)
	}
	if got := fmt.Sprintf("sha256:%x", sum.Sum(nil)); got != digest {
		return fmt.Errorf("got %s, want %s", got, digest)
	}
	return nil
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
    image   = %q
    network = "host"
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
