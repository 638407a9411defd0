package agent

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
)

// lineWriter passes each line of a log on.
type lineWriter chan string

func (w lineWriter) Write(b []byte) (int, error) {
	w <- string(b)
	return len(b), nil
}

// TestEventsAreLoggedInPlainWords also checks that a log that nobody reads delays no event.
func TestEventsAreLoggedInPlainWords(t *testing.T) {
	recorder, err := eventlog.OpenRecorder(eventlog.RecorderConfig{Dir: t.TempDir(), Host: "h1"})
	if err != nil {
		t.Fatal(err)
	}
	defer recorder.Close()
	lines := make(lineWriter)
	l := &eventLog{recorder: recorder, log: slog.New(slog.NewTextHandler(lines, nil))}
	web := eventlog.AppSubject("web", "0")
	l.emit(eventlog.New(web, events.AppStopped{Reason: "before this agent started"}))
	ctx, cancel := context.WithCancel(t.Context())
	done, from := make(chan error), recorder.Last()+1
	go func() { done <- l.copyEventsToAgentLog(ctx, from) }()

	var want []string
	for _, tc := range []struct {
		subject string
		data    events.Payload
		line    string
	}{
		{eventlog.HostSubject("h2"), events.HostJoined{}, `INFO msg="Host h2 joined"`},
		{eventlog.HostSubject("h2"), events.HostVitals{}, ""},
		{web, events.AppStarted{Pid: 7, Version: "v1"}, `INFO msg="web/0 started on h1 with version v1, pid 7"`},
		{web, events.AppExited{Signal: "SIGKILL", RanMS: 1500}, `WARN msg="web/0 on h1 was killed by SIGKILL after 1.5s"`},
		{web, events.AppRestarted{Pid: 8}, `INFO msg="web/0 was restarted on h1, pid 8"`},
		{web, events.AppExited{Code: new(0), RanMS: 2}, `INFO msg="web/0 on h1 exited with code 0 after 2ms"`},
		{
			web, events.AppNeedsHuman{Reason: "\x1b[2J\n" + strings.Repeat("x", 999)},
			`WARN msg="web/0 on h1 needs a person: \x1b[2J ` + strings.Repeat("x", 567) + `…"`,
		},
		{web, events.AppStopped{Reason: "stopped; start it with: ganglion start web/0"}, `INFO msg="web/0 was stopped on h1"`},
		{web, events.AppMoved{From: "h2", To: "h3", Reason: "host h2 is lost"}, `INFO msg="web/0 moved from h2 to h3: host h2 is lost"`},
		{eventlog.RolloutSubject("web"), events.RolloutRolledback{Version: "v2", To: "v1"}, `WARN msg="web was rolled back from version v2 to v1"`},
	} {
		if l.emit(eventlog.New(tc.subject, tc.data)); tc.line != "" {
			want = append(want, tc.line)
		}
	}
	for _, line := range want {
		if got := <-lines; !strings.HasSuffix(got, " level="+line+"\n") {
			t.Errorf("got %swant %s", got, line)
		}
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
