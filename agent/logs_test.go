package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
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

// Each copy writes several pages, and as many again while the client follows.
func TestLogsOfSeveralAppsArriveWholeInOneRequest(t *testing.T) {
	const lines = 60_000
	hosts, dir := startMesh(t, 2), t.TempDir()
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755)); err != nil { // copies have users of their own
		t.Fatal(err)
	}
	more := filepath.Join(dir, "more")
	for _, name := range []string{"a", "b"} {
		app := sleeper(name, 2)
		app.Run.Command = []string{"sh", "-c", fmt.Sprintf("seq %d; until [ -e %s ]; do sleep 0.1; done; seq %d %d; exec sleep 1000", lines, more, lines+1, 2*lines)}
		hosts[0].apply(t, app)
	}
	waittest.For(t, "the last line of each app's copies", func() error {
		text, err := readAll(t.Context(), hosts[0].Client, "/v1/logs/a?also=b&tail=2&grep=%5E"+strconv.Itoa(lines))
		if strings.Count(text, `"data"`) != 4 {
			return fmt.Errorf("%s, %v", text, err)
		}
		return nil
	})

	ctx, cancel := context.WithTimeout(t.Context(), waittest.Timeout)
	defer cancel()
	last, unfinished, total := map[string]int{}, map[string]string{}, 0
	err := hosts[0].Stream(ctx, "/v1/logs/a", url.Values{"also": {"b"}, "follow": {"true"}}, func(line []byte) bool {
		var c api.LogChunk
		if err := json.Unmarshal(line, &c); err != nil || c.Error != "" {
			t.Fatalf("%s: %v", line, err)
		}
		text := unfinished[c.Copy] + c.Data
		end := strings.LastIndexByte(text, '\n') + 1
		unfinished[c.Copy] = text[end:]
		for number := range strings.FieldsSeq(text[:end]) {
			if last[c.Copy]++; number != strconv.Itoa(last[c.Copy]) {
				t.Fatalf("line %d of %s is %s", last[c.Copy], c.Copy, number)
			}
			total++
		}
		if total == 4*lines {
			if err := os.WriteFile(more, nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		return total < 8*lines
	})
	if err != nil {
		t.Errorf("after the lines %v: %v", last, err)
	}
}
