package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// runInto runs a command line with the given standard output. It fails the test if the command does not end by itself.
func (f *fakeAgent) runInto(out io.Writer, args ...string) result {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), waittest.Timeout)
	defer cancel()
	var errs strings.Builder
	env := func(key string) (string, bool) {
		return map[string]string{"GANGLION_ADDR": f.addr}[key], key == "GANGLION_ADDR"
	}
	code := (&cli{in: strings.NewReader(""), out: out, errs: &errs, env: env}).run(ctx, args)
	if ctx.Err() != nil {
		f.t.Errorf("%v has not ended", args)
	}
	return result{code: code, errs: errs.String()}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) {
	return 0, &os.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.ENOSPC}
}

func TestCommandFailsIfItsOutputIsLost(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("POST /v1/tokens", api.Token{Token: "mesh1.secret"})
	f.answer("GET /v1/hosts", []api.Host{{Name: "h1"}})
	f.answer("GET /v1/peers", []api.Peer{{Name: "h1"}})
	for _, line := range []string{"token create", "hosts", "peers", "help", "completion bash"} {
		if r := f.runInto(fullDisk{}, strings.Fields(line)...); r.code != exitFailed || !strings.Contains(r.errs, "no space left on device") {
			t.Errorf("%s: exit %d: %s", line, r.code, r.errs)
		}
	}
}

func TestEventsFollowExitsWhenItsOutputPipeIsClosed(t *testing.T) {
	reader, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	f := newFakeAgent(t)
	f.mux.HandleFunc("GET /v1/events", func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		reader.Close()
		<-r.Context().Done()
	})

	if r := f.runInto(out, "events", "-f"); r.code != 0 || r.errs != "" {
		t.Errorf("exit %d: %s", r.code, r.errs)
	}
}

type closedPipe struct{}

func (closedPipe) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestEventsFollowExitsWithZeroAfterWritingToAClosedPipe(t *testing.T) {
	f := newFakeAgent(t)
	f.mux.HandleFunc("GET /v1/events", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, `{"specversion":"1.0","id":"01A","source":"/hosts/h1","type":"dev.ganglion.app.exited","subject":"app/web/2",`+
			`"time":"2026-01-02T03:04:05.678Z","seq":9,"data":{}}`)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	if r := f.runInto(closedPipe{}, "events", "-f"); r.code != 0 || r.errs != "" {
		t.Errorf("exit %d: %s", r.code, r.errs)
	}
}
