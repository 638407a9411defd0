//go:build linux

package agentcmd

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/fstest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/waittest"
)

// TestWatchdogNeedsProgress: the probe fails if any of its checks of progress fails.
func TestWatchdogNeedsProgress(t *testing.T) {
	for _, broken := range []string{"/v1/version", "/v1/local/status", "disk", "full", ""} {
		dir := t.TempDir()
		mux := http.NewServeMux()
		for path, body := range map[string]string{"/v1/version": `{"mesh":"m"}`, "/v1/local/status": "[]"} {
			mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
				if path == broken {
					<-r.Context().Done() // it hangs
				}
				io.WriteString(w, body)
			})
		}
		l, err := net.Listen("unix", dir+"/s")
		if err != nil {
			t.Fatal(err)
		}
		srv := httptest.NewUnstartedServer(mux)
		srv.Listener.Close()
		srv.Listener = l
		srv.Start()
		w := watchdog{socket: dir + "/s", dir: dir, timeout: 100 * time.Millisecond}
		if broken == "disk" {
			w.dir = dir + "/gone"
		}
		if broken == "full" { // each write fails with ENOSPC
			if err := os.Symlink("/dev/full", dir+"/"+probeFile); err != nil {
				t.Fatal(err)
			}
		}
		fed := broken == "" || broken == "full"
		if fed {
			w.timeout = 10 * time.Second
		}
		if err := w.probe(t.Context()); (err == nil) != fed {
			t.Errorf("with %q broken: %v", broken, err)
		}
		if broken == "" {
			w.dir = dir + "/gone"
			waittest.For(t, "a probe without a write", func() error { again := w; return again.probe(t.Context()) })
		}
		srv.Close()
	}
}

func TestThreadThatWaitsForADisk(t *testing.T) {
	for state, want := range map[string]bool{"R": false, "S": false, "D": true} {
		threads := fstest.MapFS{"7/stat": {Data: []byte("7 (ganglion) S 1 7")}, "8/stat": {Data: []byte("8 (ganglion) " + state + " 1 7")}}
		if waitsForDisk(threads) != want {
			t.Errorf("state %s: want %v", state, want)
		}
	}
}
