package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// execResult is the result of a command that ran beside a copy.
type execResult struct {
	out, errs string
	end       api.ExecEnd
}

// exec runs a command beside a copy, with in as its input.
func (h *host) exec(t *testing.T, app, n, in string, start api.ExecStart) execResult {
	t.Helper()
	r, w := io.Pipe()
	defer w.Close()
	go func() {
		_ = wire.WriteJSONFrame(w, wire.FrameStart, start)
		if in != "" {
			_ = wire.WriteFrame(w, wire.FrameStdin, []byte(in))
		}
		_ = wire.WriteFrame(w, wire.FrameStdin, nil)
	}()
	out, err := h.Exec(t.Context(), app, n, r)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	var res execResult
	for {
		kind, data, err := wire.ReadFrame(out)
		if err != nil {
			t.Fatalf("%v after %+v", err, res)
		}
		switch kind {
		case wire.FrameStdout:
			res.out += string(data)
		case wire.FrameStderr:
			res.errs += string(data)
		case wire.FrameEnd:
			if err := json.Unmarshal(data, &res.end); err != nil {
				t.Fatal(err)
			}
			return res
		}
	}
}

func shell(script string) api.ExecStart {
	return api.ExecStart{Command: []string{"/bin/sh", "-c", script}}
}

// TestExecFromAnyHost runs commands beside a copy of another host, and of this one.
func TestExecFromAnyHost(t *testing.T) {
	hosts := startMesh(t, 2)
	web := sleeper("web", 2)
	web.Run.Env = map[string]string{"MODE": "prod"}
	hosts[0].apply(t, web)
	hosts[0].awaitReady(t, "web", 2)
	for _, h := range hosts {
		for _, n := range []string{"0", "1"} {
			got := h.exec(t, "web", n, "in", shell(`cat; echo " $MODE $GANGLION_COPY"; echo oops >&2; exit 7`))
			if want := (execResult{"in prod " + n + "\n", "oops\n", api.ExecEnd{Code: 7}}); got != want {
				t.Errorf("%s, copy %s: %+v, want %+v", h.cfg.Name, n, got, want)
			}
		}
	}
	flood := hosts[0].exec(t, "web", "1", "", shell(`i=0; while [ $i -lt 60000 ]; do echo "line $i"; i=$((i+1)); done`))
	if n := strings.Count(flood.out, "\n"); n != 60000 || !strings.HasSuffix(flood.out, "line 59999\n") {
		t.Errorf("%d lines of 60000 arrived", n)
	}
	tty := shell("stty size; tty -s && echo $TERM")
	tty.Terminal, tty.Term, tty.ExecSize = true, "vt52", api.ExecSize{Rows: 33, Cols: 101}
	if got := hosts[1].exec(t, "web", "0", "", tty); got.out != "33 101\r\nvt52\r\n" || got.end.Code != 0 {
		t.Errorf("with a terminal: %+v", got)
	}
	if got := hosts[0].exec(t, "web", "", "", api.ExecStart{Command: []string{"/no/such"}}); !strings.Contains(got.end.Error, "/no/such") {
		t.Errorf("a missing program: %+v", got)
	}
	r, w := io.Pipe() // sends no input
	defer w.Close()
	if _, err := hosts[0].Exec(t.Context(), "none", "", r); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("no such app: %v", err)
	}
	told := 0
	err := hosts[0].Stream(t.Context(), "/v1/events", url.Values{"filter": {"app.web.*.exec"}}, func(line []byte) bool {
		if told++; !bytes.Contains(line, []byte(`"by":"local/`)) {
			t.Errorf("who ran it is not told: %s", line)
		}
		return true
	})
	if err != nil || told < 7 {
		t.Errorf("%d events, %v", told, err)
	}
}

// beginExec starts a command and returns after its first line of output.
func (h *host) beginExec(ctx context.Context, t *testing.T, script string) io.ReadCloser {
	t.Helper()
	r, w := io.Pipe()
	t.Cleanup(func() { w.Close() })
	go func() { _ = wire.WriteJSONFrame(w, wire.FrameStart, shell("echo here; "+script)) }()
	out, err := h.Exec(ctx, "web", "0", r)
	if err != nil {
		t.Fatal(err)
	}
	if _, data, err := wire.ReadFrame(out); err != nil || string(data) != "here\n" {
		t.Fatalf("%q, %v", data, err)
	}
	return out
}

// running counts the processes with a word in their command line.
func running(t *testing.T, word string) (n int) {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if line, err := os.ReadFile(file); err == nil && bytes.Contains(line, []byte(word)) {
			n++
		}
	}
	return n
}

// TestExecEndsWithItsClient: a command ends when its client disconnects, and the copy keeps
// running. A command also ends with its copy.
func TestExecEndsWithItsClient(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	h.apply(t, sleeper("web", 1))
	before := h.awaitReady(t, "web", 1)
	ctx, cancel := context.WithCancel(t.Context())
	const word = "1000.0407"
	h.beginExec(ctx, t, "sleep "+word+" & sleep "+word)
	waittest.For(t, "start of the command", func() error { // a command line is empty during an exec
		if running(t, word) == 0 {
			return errors.New("no command is seen to run")
		}
		return nil
	})
	cancel()
	waittest.For(t, "end of the command", func() error {
		if n := running(t, word); n > 0 {
			return fmt.Errorf("%d processes run on", n)
		}
		return nil
	})
	if after := h.awaitReady(t, "web", 1); after.Copies[0].Pid != before.Copies[0].Pid {
		t.Errorf("the copy was restarted: %+v", after)
	}
	silent, stop := context.WithTimeout(t.Context(), 5*time.Second) // long enough to get an answer
	defer stop()
	r, w := io.Pipe()
	go func() { _ = wire.WriteJSONFrame(w, wire.FrameStart, shell("sleep 1000")) }()
	if out, err := h.Exec(silent, "web", "0", r); err != nil {
		t.Errorf("a command that says nothing: %v", err)
	} else {
		out.Close()
	}
	w.Close()
	out := h.beginExec(t.Context(), t, "sleep 1000")
	defer out.Close()
	if err := h.Post(t.Context(), "/v1/apps/web/restart", url.Values{"copy": {"0"}}, nil, nil); err != nil {
		t.Fatal(err)
	}
	if kind, data, err := wire.ReadFrame(out); kind != wire.FrameEnd || !bytes.Contains(data, []byte("the copy has ended")) {
		t.Errorf("with its copy it ends as %c %s, %v", kind, data, err)
	}
}

// TestExecIsDeniedToHosts: a host by itself runs no commands on others.
func TestExecIsDeniedToHosts(t *testing.T) {
	hosts := startMesh(t, 2)
	hosts[0].apply(t, sleeper("web", 1))
	hosts[0].awaitReady(t, "web", 1)
	s := memberOf(hosts[0].agent)
	for _, tc := range []struct {
		caller string
		code   int
	}{{"", http.StatusForbidden}, {trust.RoleAgent + "/h1", http.StatusForbidden}} {
		for _, path := range []string{"/v1/exec/web", "/v1/local/exec/web/0"} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+memberOf(hosts[1].agent).self.Addr()+path, strings.NewReader(""))
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set(wire.HeaderCaller, tc.caller)
			resp, err := s.connections.HTTP.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != tc.code {
				t.Errorf("%s for %q: %s, want %d", path, tc.caller, resp.Status, tc.code)
			}
		}
	}
}
