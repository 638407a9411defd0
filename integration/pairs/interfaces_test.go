package pairs

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

func TestOneHistoryHasEqualOutcomesByCommandClientAndHTTP(t *testing.T) {
	outcomes := map[via][]string{}
	for _, v := range vias {
		t.Run(string(v), func(t *testing.T) {
			scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) { outcomes[v] = h.runFixedHistory(v, copy) })
		})
	}
	for v, got := range outcomes {
		for i, want := range outcomes[viaClient] {
			if i < len(got) && got[i] != want {
				t.Errorf("by the client: %s\nby %s: %s", want, v, got[i])
			}
		}
	}
}

// runFixedHistory returns a line for each step: whether it was refused, and which processes write after it.
func (h *history) runFixedHistory(v via, copy string) (outcomes []string) {
	s, app := h.shapes[0], appOf(copy)
	if h.homeOf(copy) != "h1" {
		must(h.t, h.move(copy, api.MoveRequest{Host: "h1"}))
	}
	h.wait(20 * time.Second)
	h.manner = manner{via: v, waits: true}

	var off *fault
	for i, step := range []struct {
		refused bool
		do      func() error
	}{
		{true, func() error { return h.rollBack(app) }},
		{false, func() error { return h.update(s, false) }},
		{false, func() error { return h.rollBack(app) }},
		{false, func() error { return h.control(client.Restart, app) }},
		{false, func() error { return h.stop(app, time.Minute) }},
		{false, func() error { return h.control(client.Start, app) }},
		{false, func() error { return h.setSecret(appToken, "another value", false) }},
		{false, func() error { return h.scale(app, 0) }},
		{false, func() error { return h.scale(app, 1) }},
		{true, func() error { return h.backUp(app, time.Minute) }},
		{true, func() error { return h.move(copy, api.MoveRequest{Host: "h9"}) }},
		{false, func() error { return h.move(copy, api.MoveRequest{Host: "h4"}) }},
		{false, func() error { return h.drain("h2", api.DrainRequest{}, time.Minute) }},
		{true, func() error { return h.move(copy, api.MoveRequest{Host: "h2"}) }},
		{false, func() error { return h.undrain("h2") }},
		{true, func() error { return errOf(h.recover(copy, api.RecoverRequest{Host: "h2"})) }},
		{false, func() error {
			off = h.powerOff("h4")
			h.wait(lostAfter)
			return errOf(h.recover(copy, api.RecoverRequest{Host: "h2"}))
		}},
		{false, func() error { h.end(off); return h.freeze() }},
		{false, h.thaw},
		{false, func() error { return h.delete(s) }},
		{true, func() error { return h.control(client.Start, app) }},
		{true, func() error { h.manner.declines = true; return h.apply(s) }},
		{false, func() error { h.manner.declines = false; return h.apply(s) }},
	} {
		begun := time.Now()
		err := step.do()
		if refused(err) != step.refused || err != nil && !refused(err) {
			h.t.Errorf("step %d: want a refusal: %t; got %v", i, step.refused, err)
		}
		if err == nil {
			h.wait(max(15*time.Second-time.Since(begun), 2*slack)) // a request over HTTP returns at its commit
		}

		var writers []string
		for _, r := range h.book.spans() {
			if time.Since(r.to) < slack {
				writers = append(writers, fmt.Sprintf("%s on %s, release %d, new: %t", r.id, r.host, r.release, r.from.After(begun)))
			}
		}
		slices.Sort(writers)
		outcome := "done"
		if err != nil {
			outcome = string(api.CodeOf(err))
		}
		outcomes = append(outcomes, fmt.Sprintf("step %d: %s, %q", i, outcome, writers))
	}
	h.manner.waits = false
	return outcomes
}
