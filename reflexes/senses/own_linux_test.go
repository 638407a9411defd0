package senses

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// probed is a sense that emits how often it was run, and can be made to fail.
type probed struct {
	name string
	runs atomic.Int64
	end  chan error
}

func (c *probed) Name() string           { return "probed:" + c.name }
func (c *probed) Vars() []reflexes.VarID { return []reflexes.VarID{reflexes.SenseValue} }
func (c *probed) Target() reflexes.Target {
	return reflexes.Target{Scope: reflexes.ScopeSense, Name: c.name}
}

func (c *probed) Run(ctx context.Context, emit Emit) error {
	n := c.runs.Add(1)
	emit([]reflexes.Reading{newReading(reflexes.SenseValue, c.Target(), reflexes.Float(float64(n)), bootNow())})
	select {
	case <-ctx.Done():
		return nil
	case err := <-c.end:
		if err == nil {
			panic("broken")
		}
		return err
	}
}

// TestUserDefinedSensorsAreAddedAndRemovedAtRunTime: senses are added and removed at run time. A remaining sense is not disturbed,
// the values of a removed one become unknown, and a failed one runs again.
func TestUserDefinedSensorsAreAddedAndRemovedAtRunTime(t *testing.T) {
	o := must[*UserSenses](t)(NewUserSenses(UserSensesConfig{Now: bootNow}))
	a, b := &probed{name: "a", end: make(chan error)}, &probed{name: "b", end: make(chan error)}
	o.Set([]SingleTargetSense{a})
	e := listen(t, o)
	e.waitFor(reflexes.SenseValue, "a", is(reflexes.Float(1)))
	o.Set([]SingleTargetSense{a, b})
	e.waitFor(reflexes.SenseValue, "b", is(reflexes.Float(1)))
	from := e.heard()
	b.end <- errors.New("out of order")
	e.wait("nothing is known of it", from, func(f reflexes.Reading) bool { return f.Target.Name == "b" && !f.Value.Known() })
	e.waitFor(reflexes.SenseValue, "b", is(reflexes.Float(2)))
	b.end <- nil
	e.waitFor(reflexes.SenseValue, "b", is(reflexes.Float(3)))
	from = e.heard()
	o.Set([]SingleTargetSense{a})
	e.wait("it is gone", from, func(f reflexes.Reading) bool { return f.Target.Name == "b" && !f.Value.Known() })
	for _, f := range e.all() {
		if f.Target.Name == "a" && f.Value != reflexes.Float(1) {
			t.Errorf("one that stays was disturbed: %v", f)
		}
	}
	e.stop()
	if _, err := NewUserSenses(UserSensesConfig{}); err == nil {
		t.Error("made without a clock")
	}
}

// TestUserSenseBackoffResetsAfterRecovery: a long healthy run resets the retry delay of a sense that had failed
// for long. Failures and recoveries are logged.
func TestUserSenseBackoffResetsAfterRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var said strings.Builder
		o := must[*UserSenses](t)(NewUserSenses(UserSensesConfig{Now: bubbleClock(), Logger: slog.New(slog.NewTextHandler(&said, nil))}))
		p := &probed{name: "a", end: make(chan error)}
		o.Set([]SingleTargetSense{p})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { o.Run(ctx, func([]reflexes.Reading) {}) })
		fail := func() (pause time.Duration) {
			p.end <- errors.New("out of order")
			began, before := time.Now(), p.runs.Load()
			for synctest.Wait(); p.runs.Load() == before; synctest.Wait() {
				time.Sleep(100 * time.Millisecond)
			}
			return time.Since(began)
		}
		for range 7 {
			fail()
		}
		if long := fail(); long != maxRetryDelay {
			t.Errorf("after eight failures it is run again in %s, want %s", long, maxRetryDelay)
		}
		time.Sleep(2 * maxRetryDelay)
		if short := fail(); short != firstRetryDelay {
			t.Errorf("after it was well it is run again in %s, want %s", short, firstRetryDelay)
		}
		cancel()
		running.Wait()
		if n, m := strings.Count(said.String(), "is unavailable"), strings.Count(said.String(), "works again"); n != 2 || m != 1 {
			t.Errorf("%d failures and %d recoveries were said:\n%s", n, m, said.String())
		}
	})
}

// counting is a sense of edges that keeps its count across runs.
type counting struct {
	*probed
	count int64
}

func (c *counting) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.SenseCount, reflexes.SenseOK}
}

func (c *counting) Run(ctx context.Context, emit Emit) error {
	c.count += 3
	at := bootNow()
	emit([]reflexes.Reading{
		newReading(reflexes.SenseOK, c.Target(), reflexes.Bool(true), at),
		newReading(reflexes.SenseCount, c.Target(), reflexes.Int(c.count), at),
	})
	select {
	case <-ctx.Done():
		return nil
	case err := <-c.end:
		return err
	}
}

// TestUserDefinedSenseKeepsItsEventCountAfterAFailure: a failed sense keeps its count. If the count were withdrawn, rules
// would see new edges when it is emitted again. Only removing the sense withdraws the
// count.
func TestUserDefinedSenseKeepsItsEventCountAfterAFailure(t *testing.T) {
	o := must[*UserSenses](t)(NewUserSenses(UserSensesConfig{Now: bootNow}))
	c := &counting{probed: &probed{name: "a", end: make(chan error)}}
	o.Set([]SingleTargetSense{c})
	e := listen(t, o)
	e.waitFor(reflexes.SenseCount, "a", is(reflexes.Int(3)))
	c.end <- errors.New("out of order")
	e.waitFor(reflexes.SenseCount, "a", is(reflexes.Int(6)))
	var told []string
	for _, f := range e.all() {
		told = append(told, f.String())
	}
	want := "sense:a sense.ok = true, sense:a sense.count = 3, sense:a sense.ok = ?, sense:a sense.ok = true, sense:a sense.count = 6"
	if got := strings.Join(told, ", "); got != want {
		t.Errorf("told\n%s, want\n%s", got, want)
	}
	o.Set(nil)
	e.waitFor(reflexes.SenseCount, "a", unknown)
}
