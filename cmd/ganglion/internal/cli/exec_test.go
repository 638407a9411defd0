package cli

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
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
			http.NotFound(w, r) // like an earlier release, which does not read the body
			return
		}
		_ = http.NewResponseController(w).EnableFullDuplex()
		_, start, err := api.ReadFrame(r.Body)
		if err != nil {
			t.Error(err)
		}
		var in []byte
		for {
			_, data, err := api.ReadFrame(r.Body)
			if err != nil || len(data) == 0 {
				break
			}
			in = append(in, data...)
		}
		_ = api.WriteFrame(w, api.FrameStdout, append([]byte(r.URL.RawQuery+" "), start...))
		_ = api.WriteFrame(w, api.FrameStderr, in)
		_ = api.WriteJSONFrame(w, api.FrameEnd, end)
	})}
	done := make(chan struct{})
	go func() { srv.Serve(l); close(done) }()
	t.Cleanup(func() { srv.Close(); <-done })
	return "unix:" + path
}

func TestExec(t *testing.T) {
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
		{"exec web x", api.ExecEnd{Code: 137, Signal: "SIGKILL"}, result{137, " " + command("x"), "exec web: the command was ended by SIGKILL\n"}},
		{"exec web x", api.ExecEnd{Error: "no such program"}, result{exitNotRun, " " + command("x"), "exec web: no such program\n"}},
		{"exec api x", api.ExecEnd{}, result{exitNotRun, "", "exec api: the agent that leads the mesh is of an earlier release and cannot answer this: upgrade the agents first (ganglion peers names the leader)\n"}},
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
