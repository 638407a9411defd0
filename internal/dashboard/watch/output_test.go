package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// logAgent serves the output of web/0 on h2, whose lines are the numbers from 1.
type logAgent struct {
	mu                  sync.Mutex
	written             int
	agentLost, hostLost bool
}

func (a *logAgent) RoundTrip(r *http.Request) (*http.Response, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.agentLost {
		return nil, errors.New("connection refused")
	}
	query, sent := r.URL.Query(), 0
	if next, ok := strings.CutPrefix(query.Get("resume"), "web/0 h2 "); ok {
		sent, _ = strconv.Atoi(next)
	}
	if tail, _ := strconv.Atoi(query.Get("tail")); tail > 0 {
		sent = max(sent, a.written-tail)
	}

	body, w := io.Pipe()
	go func() {
		defer w.Close()
		for ; r.Context().Err() == nil; time.Sleep(time.Second) {
			a.mu.Lock()
			written, agentLost, hostLost := a.written, a.agentLost, a.hostLost
			a.mu.Unlock()
			if agentLost {
				w.CloseWithError(io.ErrUnexpectedEOF)
				return
			}
			if hostLost {
				json.NewEncoder(w).Encode(api.LogChunk{Copy: "web/0", Host: "h2", Error: "no route to host"})
			}
			for ; sent < written && !hostLost; sent++ {
				json.NewEncoder(w).Encode(api.LogChunk{Copy: "web/0", Host: "h2", Data: fmt.Sprintln(sent + 1), Next: fmt.Sprint(sent + 1)})
			}
			if !query.Has("follow") {
				return
			}
		}
	}()
	return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
}

func TestFollowedOutputHasEachLineOnceAndSaysWhileItIsInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := &logAgent{agentLost: true, written: 250}
		var lines []string
		var state OutputUpdate
		mesh := client.New(hidden.With(client.Config{}, wire.New("http://agent", agent, "here")))
		go FollowOutput(t.Context(), mesh, "web/0", func(u OutputUpdate) bool {
			agent.mu.Lock()
			defer agent.mu.Unlock()
			if lines = append(lines, u.Lines...); u.Lines == nil {
				state = u
			}
			return true
		})

		for i, step := range []struct {
			agentLost, hostLost bool
			writes              int
			interrupted         string
		}{
			{agentLost: true, interrupted: "connection refused"},
			{},
			{writes: 3},
			{agentLost: true, writes: 2 * outputTail, interrupted: "connection refused"},
			{},
			{hostLost: true, writes: 2 * outputTail, interrupted: "h2: no route to host"},
			{},
			{hostLost: true, interrupted: "h2: no route to host"},
			{}, // the copy has written nothing meanwhile
		} {
			agent.mu.Lock()
			agent.agentLost, agent.hostLost, agent.written = step.agentLost, step.hostLost, agent.written+step.writes
			agent.mu.Unlock()
			time.Sleep(time.Minute)

			agent.mu.Lock()
			if state.Current != (step.interrupted == "") || !strings.Contains(state.Interrupted, step.interrupted) {
				t.Errorf("step %d: the state is %+v", i, state)
			}
			var want []string
			for n := 250 - outputTail; n < agent.written; n++ {
				want = append(want, fmt.Sprint(n+1))
			}
			if state.Current && !slices.Equal(lines, want) {
				t.Errorf("step %d: got %d lines, want %d: %v", i, len(lines), len(want), lines)
			}
			agent.mu.Unlock()
		}
		t.Cleanup(func() { time.Sleep(time.Minute) }) // the agent's streams end at their next tick
	})
}

func TestOutputOfAFailedVersionIsReadAgainAfterALostAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := &logAgent{agentLost: true, written: 2}
		held := topology.AppStatus{App: "web", Version: "v2", State: topology.AppHeld, Rollout: topology.Rollout{Reason: "it exits"}}
		w := &watcher{
			client:      client.New(hidden.With(client.Config{}, wire.New("http://agent", agent, "here"))),
			readOutputs: make(chan struct{}),
		}
		w.latestInput.Apps = []topology.AppStatus{held}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go w.followFailedVersionLogs(ctx)

		w.readOutputs <- struct{}{}
		synctest.Wait()
		agent.agentLost = false
		w.readOutputs <- struct{}{}
		synctest.Wait()
		failure, _ := troubles.FailureOf(held)
		if got := w.input().Outputs[failure]; !slices.Equal(got, []string{"1", "2"}) {
			t.Errorf("the output is %q", got)
		}
	})
}
