//go:build linux

package agentcmd

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

// The probe fails if a check of progress fails, unless only a hung disk holds up the copy manager.
func TestWatchdogProbeFailsIfTheAgentHangsExceptOnDiskIO(t *testing.T) {
	for _, c := range []struct {
		hangs, thread string
		fed           bool
	}{
		{"", "S", true},
		{"", "D", true},
		{"/v1/version", "S", false},
		{"/v1/version", "D", false},
		{"/v1/local/status", "S", false},
		{"/v1/local/status", "R", false},
		{"/v1/local/status", "D", true},
	} {
		mux := http.NewServeMux()
		for path, body := range map[string]string{"/v1/version": `{"mesh":"m"}`, "/v1/local/status": "[]"} {
			mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
				if path == c.hangs {
					<-r.Context().Done()
				}
				io.WriteString(w, body)
			})
		}
		socket := t.TempDir() + "/s"
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		srv := httptest.NewUnstartedServer(mux)
		srv.Listener.Close()
		srv.Listener = l
		srv.Start()

		threads := fstest.MapFS{"7/stat": {Data: []byte("7 (ganglion) S 1 7")}, "8/stat": {Data: []byte("8 (ganglion) " + c.thread + " 1 7")}}
		w := watchdog{socket: socket, threads: threads, timeout: 100 * time.Millisecond}
		if c.fed {
			w.timeout = 3 * time.Second
		}
		if err := w.probe(t.Context()); (err == nil) != c.fed {
			t.Errorf("%+v: %v", c, err)
		}
		srv.Close()
	}
}

func TestOneSlowProbeDoesNotEndTheAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 20 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), 3*interval)
		defer cancel()
		probes, lastFed := 0, time.Now()
		probe := func(context.Context) error {
			if probes++; probes != 2 {
				return nil
			}
			time.Sleep(interval / 2)
			return context.DeadlineExceeded
		}
		feed := func() {
			if gap := time.Since(lastFed); gap >= interval {
				t.Errorf("the watchdog was not fed for %s", gap)
			}
			lastFed = time.Now()
		}
		feedWatchdog(ctx, slog.New(slog.DiscardHandler), interval, probe, feed)
		feed() // checks the last gap
	})
}
