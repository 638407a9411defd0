package server

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
)

func TestResponsesArePacedOnABusyAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backlog, answered atomic.Int64
		table := control.Bound{Call: func(context.Context, *control.Control, rights.Caller, control.Input) (any, error) {
			return "table", nil
		}}
		read := withPacing(table, func() int { return int(backlog.Load()) })
		backlog.Store(1000)
		for range 5000 {
			go func() {
				if v, err := read.Call(t.Context(), nil, rights.Caller{}, control.Input{}); v == "table" && err == nil {
					answered.Add(1)
				}
			}()
		}
		expect := func(when string, after time.Duration, want int64) {
			t.Helper()
			time.Sleep(after)
			if synctest.Wait(); answered.Load() != want {
				t.Errorf("%s: %d answers, want %d", when, answered.Load(), want)
			}
		}
		expect("at once", 0, maxUnpaced)
		expect("after a busy second", time.Second, maxUnpaced+100)
		backlog.Store(0)
		expect("without a backlog", backlogCheckInterval, 5000)
	})
}
