package cli

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// execAgent answers exec by echoing the request and the input.
func execAgent(t *testing.T, end api.ExecEnd) (addr string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/exec/web" {
			http.NotFound(w, r) // without reading the body
			return
		}
		_ = http.NewResponseController(w).EnableFullDuplex()
		kind, start, err := wire.ReadFrame(r.Body)
		if err != nil {
			t.Error(err)
		}
		if kind != wire.FrameStart { // as release 0.3
			w.Header().Set("Connection", "close")
			wire.WriteError(w, api.Errorf(api.CodeInvalid, "run a command in web/0: the request does not say what to run"))
			return
		}
		var in []byte
		for {
			_, data, err := wire.ReadFrame(r.Body)
			if err != nil || len(data) == 0 {
				break
			}
			in = append(in, data...)
		}
		_ = wire.WriteFrame(w, wire.FrameStdout, append([]byte(r.URL.RawQuery+" "), start...))
		_ = wire.WriteFrame(w, wire.FrameStderr, in)
		_ = wire.WriteJSONFrame(w, wire.FrameEnd, end)
	})}
	done := make(chan struct{})
	go func() { srv.Serve(l); close(done) }()
	t.Cleanup(func() { srv.Close(); <-done })
	return "unix:" + path
}

func TestExecCommandRunsAProgramInACopy(t *testing.T) {
	command := func(words ...string) string {
		b, err := json.Marshal(api.ExecStart{Command: words})
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	for _, tc := range []struct {
		args string
		end  api.ExecEnd
		want result
	}{
		{"exec web/1 -- ls -l", api.ExecEnd{}, result{0, "copy=1 " + command("ls", "-l"), ""}},
		{"exec web ls -l", api.ExecEnd{Code: 7}, result{7, " " + command("ls", "-l"), ""}},
		{"exec -i web cat", api.ExecEnd{}, result{0, " " + command("cat"), "input"}},
		{"exec -T web cat", api.ExecEnd{}, result{0, " " + command("cat"), "input"}},
		{"exec -T -i=false web cat", api.ExecEnd{}, result{0, " " + command("cat"), ""}},
		{"exec web x", api.ExecEnd{Code: 137, Signal: "SIGKILL"}, result{137, " " + command("x"), "exec web: the command was ended by SIGKILL\n"}},
		{"exec web x", api.ExecEnd{Error: "no such program"}, result{exitNotRun, " " + command("x"), "exec web: no such program\n"}},
		{
			"exec api x", api.ExecEnd{}, result{
				exitNotRun, "",
				"exec api: the agent or the leader does not know this request (404 Not Found): " +
					"if it runs an earlier release, upgrade it (ganglion hosts shows the versions)\n",
			},
		},
	} {
		env := map[string]string{"GANGLION_ADDR": execAgent(t, tc.end)}
		if got := (invocation{env: env, stdin: "input"}).run(t, strings.Fields(tc.args)...); got != tc.want {
			t.Errorf("%s: %+v, want %+v", tc.args, got, tc.want)
		}
	}
	for args, line := range map[string]string{
		"exec web":         "want ganglion exec",
		"exec web --":      "name the command behind the copy",
		"exec web -it sh":  "flags before it",
		"exec -t web sh":   "-t needs a terminal here",
		"exec web/x -- sh": "want a number",
	} {
		if got := (invocation{}).run(t, strings.Fields(args)...); got.code != exitUsage || !strings.Contains(got.firstLine(), line) {
			t.Errorf("%s: %+v, want %s", args, got, line)
		}
	}
}

func TestExecSaysThatItIgnoresInput(t *testing.T) {
	pipe := func(text string) *os.File {
		r, w, _ := os.Pipe()
		w.WriteString(text)
		w.Close()
		return r
	}
	open := func(path string) *os.File { f, _ := os.Open(path); return f }
	addr := execAgent(t, api.ExecEnd{})
	for i, tc := range []struct {
		in    *os.File
		flags string
		warns bool
	}{
		{open("exec.go"), "", true}, {pipe("rows"), "", true},
		{open("exec.go"), "-T", false}, {open("exec.go"), "-i=false", false}, {pipe(""), "", false}, {open(os.DevNull), "", false},
	} {
		var out, errs strings.Builder
		c := &cli{in: tc.in, out: &out, errs: &errs}
		c.env = func(k string) (string, bool) { v, ok := map[string]string{"GANGLION_ADDR": addr}[k]; return v, ok }
		if code := c.run(t.Context(), strings.Fields("exec "+tc.flags+" web cat")); code != 0 ||
			strings.HasPrefix(errs.String(), "warning: the command did not get") != tc.warns {
			t.Errorf("case %d: exit %d: %.200s", i, code, errs.String())
		}
		tc.in.Close()
	}
}
