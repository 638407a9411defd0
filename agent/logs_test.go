package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A follower of an app's output receives each line once, across restarts, and follows the copy
// when it moves.
func TestFollowedLogsContinueWhenACopyMovesToAnotherHost(t *testing.T) {
	hosts := startMesh(t, 2)
	if err := hosts[0].Post(t.Context(), "/v1/hosts/h1/drain", nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	count := sleeper("count", 1)
	count.Run.Command = []string{"sh", "-c", "while :; do i=$((i+1)); echo $i; sleep 0.05; done"}
	hosts[0].apply(t, count)
	hosts[0].awaitReady(t, "count", 1)
	said := make(chan api.LogChunk, 10_000)
	go hosts[0].Stream(t.Context(), "/v1/logs/count", url.Values{"follow": {"true"}}, func(line []byte) bool {
		var c api.LogChunk
		if json.Unmarshal(line, &c) == nil && c.Error == "" {
			said <- c
		}
		return true
	})
	last := map[string]int{}
	hear := func(host string, more int) {
		t.Helper()
		want := last[host] + more
		waittest.For(t, "lines from "+host, func() error {
			for len(said) > 0 {
				c := <-said
				var n int
				for rest := c.Data; rest != ""; {
					if _, err := fmt.Sscanln(rest, &n); err != nil || n != last[c.Host]+1 {
						t.Fatalf("on %s %q follows %d", c.Host, rest, last[c.Host])
					}
					last[c.Host] = n
					rest = rest[len(fmt.Sprintln(n)):]
				}
			}
			if last[host] < want {
				return fmt.Errorf("heard %v", last)
			}
			return nil
		})
	}
	hear("h2", 10)
	hosts[1].stop(t)
	hosts[1].run(t)
	hear("h2", 40)
	for _, path := range []string{"/v1/hosts/h1/undrain", "/v1/hosts/h2/drain"} {
		if err := hosts[0].Post(t.Context(), path, nil, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	hear("h1", 10)
}

// The past output reaches a follower even if the copy never writes again.
func TestLogsOfAQuietCopyAreFollowed(t *testing.T) {
	h := startMesh(t, 1)[0]
	quiet := sleeper("quiet", 1)
	quiet.Run.Command = []string{"sh", "-c", "echo listening; exec sleep 1000"}
	h.apply(t, quiet)
	h.awaitReady(t, "quiet", 1)
	for _, query := range []url.Values{{}, {"follow": {"true"}}} { // the first read shows that the line is written
		waittest.For(t, "the line", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			var c api.LogChunk
			err := h.Stream(ctx, "/v1/logs/quiet", query, func(line []byte) bool { return json.Unmarshal(line, &c) != nil })
			if c.Data != "listening\n" {
				return fmt.Errorf("with %v: %+v, %v", query, c, err)
			}
			return nil
		})
	}
}
