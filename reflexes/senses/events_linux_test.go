package senses

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// newEvents returns a sense that receives its events from a channel.
func newEvents(t testing.TB, told <-chan Message) *Events {
	t.Helper()
	return must[*Events](t)(NewEvents(EventsConfig{Target: "x", Now: bootNow, Listen: func(ctx context.Context, ready func(), heard func(Message)) error {
		ready()
		for {
			select {
			case <-ctx.Done():
				return nil
			case m := <-told:
				heard(m)
			}
		}
	}}))
}

// TestEventSenseCountsEachFreshEventOnce: each fresh event is counted once, with its chain.
func TestEventSenseCountsEachFreshEventOnce(t *testing.T) {
	told := make(chan Message)
	s := newEvents(t, told)
	e := listen(t, s)
	e.waitFor(reflexes.SenseCount, "x", is(reflexes.Int(0)))
	count := int64(0)
	hears := func(m Message, isNew bool) {
		t.Helper()
		told <- m
		told <- Message{ID: "old", Age: 2 * time.Minute} // the sense has processed m when it receives this
		if isNew {
			count++
		}
		facts := e.all()
		last := facts[len(facts)-1]
		if last.Var != reflexes.SenseCount || last.Value != reflexes.Int(count) {
			t.Fatalf("after %+v: %v", m, last)
		}
		if isNew && (last.Cause.Chain != m.Chain || (last.Cause.Kind == reflexes.CauseChain) != (m.Chain != "") ||
			facts[len(facts)-2].Value != reflexes.Text(m.Subject)) {
			t.Errorf("after %+v: %v", m, facts[len(facts)-2:])
		}
	}
	hears(Message{ID: "1", Subject: "app.web.0.unhealthy"}, true)
	hears(Message{ID: "2", Subject: "host.a.failed", Chain: "a,b", Age: maxEventAge}, true)
	hears(Message{ID: "1", Subject: "app.web.0.unhealthy"}, false)
	hears(Message{ID: "3", Subject: "host.a.failed", Age: maxEventAge + 1}, false)
	after := bootNow()
	if s.LastEventIDAsOf(0) != "2" || s.LastEventIDAsOf(after) != "2" || s.LastEventIDAsOf(1) != "" {
		t.Errorf("heard %q, %q, %q", s.LastEventIDAsOf(0), s.LastEventIDAsOf(after), s.LastEventIDAsOf(1))
	}
	for n := range rememberedEvents {
		hears(Message{ID: fmt.Sprint("n", n), Subject: "x"}, true)
	}
	if s.LastEventIDAsOf(after) != "" || s.LastEventIDAsOf(0) != fmt.Sprint("n", rememberedEvents-1) || len(s.seen) != rememberedEvents {
		t.Errorf("%q, %q, %d ids", s.LastEventIDAsOf(after), s.LastEventIDAsOf(0), len(s.seen))
	}
	hears(Message{ID: "n0", Subject: "x"}, false)

	// The sense runs again and continues its count.
	e.stop()
	e = listen(t, s)
	e.waitFor(reflexes.SenseCount, "x", is(reflexes.Int(count)))
	hears(Message{ID: "n1", Subject: "x"}, false)
	hears(Message{ID: "4", Subject: "x"}, true)
}

// TestEventSenseExplainsWhyItCannotListen: a sense that cannot listen says why.
func TestEventSenseExplainsWhyItCannotListen(t *testing.T) {
	want := errors.New("no server")
	s := must[*Events](t)(NewEvents(EventsConfig{Target: "x", Now: bootNow, Listen: func(context.Context, func(), func(Message)) error { return want }}))
	if err := s.Run(t.Context(), func(f []reflexes.Reading) { t.Errorf("told %v", f) }); !errors.Is(err, want) {
		t.Error(err)
	}
	for name, cfg := range map[string]EventsConfig{
		"clock": {Target: "x", Listen: s.cfg.Listen}, "listen": {Target: "x", Now: bootNow}, "name": {Target: "X", Now: bootNow, Listen: s.cfg.Listen},
	} {
		if _, err := NewEvents(cfg); err == nil {
			t.Errorf("no %s: accepted", name)
		}
	}
}

// The engine takes the whole first count of a resumed sense for new events.
func TestResumedSenseCountsFromZero(t *testing.T) {
	told := make(chan Message, 1)
	file := filepath.Join(t.TempDir(), "app.conf")
	for sense, cause := range map[SingleTargetSense]func(){
		newEvents(t, told): func() { told <- Message{ID: "1"} },
		newFiles(t, file):  func() { do(t, os.Mkdir(file, 0o755)) },
	} {
		e := listen(t, sense)
		e.waitFor(reflexes.SenseCount, "x", known)
		cause()
		e.waitFor(reflexes.SenseCount, "x", is(reflexes.Int(1)))
		e.stop()
		resetSense(sense)
		if first := listen(t, sense).waitFor(reflexes.SenseCount, "x", known); first.Value != reflexes.Int(0) {
			t.Errorf("%s resumes with the count %v", sense.Name(), first.Value)
		}
	}
}
