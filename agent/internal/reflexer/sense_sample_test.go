package reflexer

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

func TestCommandSenseRunsOnlyWhileRequested(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		boot := time.Now()
		now := func() reflexes.Uptime { return time.Since(boot) }
		var heat, other atomic.Int32
		counting := func(name string, runs *atomic.Int32) senses.SingleTargetSense {
			c, _ := senses.NewCommand(senses.CommandConfig{Target: name, Interval: time.Second, Now: now, Execute: func(context.Context) senses.CommandResult {
				runs.Add(1)
				return senses.CommandResult{Exited: true}
			}})
			return c
		}
		own, _ := senses.NewUserSenses(senses.UserSensesConfig{Now: now})
		own.Set([]senses.SingleTargetSense{counting("heat", &heat), counting("other", &other)})
		rules := &ruleSet{requested: map[string]senseKeepAlive{}}
		rules.set, _ = senses.New(senses.Config{Senses: []senses.Sense{own}, Now: now})
		go rules.set.Run(t.Context())

		time.Sleep(time.Minute)
		spec := intent.Sense{Name: "heat"}
		for _, keep := range []time.Duration{3500 * time.Millisecond, 7500 * time.Millisecond, 0} {
			if began := rules.keepSenseRunning(own, spec, now(), keep); began != time.Minute {
				t.Errorf("the requests began at %s", began)
			}
			time.Sleep(2 * time.Second)
		}
		spec.Every = intent.Second
		if began := rules.keepSenseRunning(own, spec, now(), 0); began != now() {
			t.Errorf("the requests for a new declaration began at %s", began)
		}
		time.Sleep(time.Minute)
		if heat.Load() != 10 || other.Load() != 0 {
			t.Errorf("heat ran %d times in 9.5 s of requests, and the other sense %d times", heat.Load(), other.Load())
		}
	})
}

func TestCommandResultIsConvertedToASample(t *testing.T) {
	spec := intent.Sense{Every: 10 * intent.Second, Timeout: 5 * intent.Second}
	ran := map[reflexes.VarID]reflexes.Reading{reflexes.SenseOK: {Value: reflexes.Bool(true)}}
	read := map[reflexes.VarID]reflexes.Reading{reflexes.SenseOK: {Value: reflexes.Bool(true)}, reflexes.SenseValue: {Value: reflexes.Float(3)}}
	if s, ok := sampleFromCommandResult(spec, nil, 5*time.Second, 0); ok {
		t.Errorf("while the first run may last: %+v", s)
	}
	for _, c := range []struct {
		facts map[reflexes.VarID]reflexes.Reading
		now   time.Duration
		want  peerapi.SenseSample
	}{
		{
			map[reflexes.VarID]reflexes.Reading{reflexes.SenseError: {Value: reflexes.Text("no such user")}},
			time.Second, peerapi.SenseSample{Failed: "its command gave no answer: no such user"},
		},
		{nil, 7 * time.Second, peerapi.SenseSample{Failed: "its command cannot be started; see the agent's log"}},
		{ran, 0, peerapi.SenseSample{Failed: "its command printed nothing"}},
		{read, 25 * time.Second, peerapi.SenseSample{Value: 3}},
		{read, 27 * time.Second, peerapi.SenseSample{Failed: "its last reading is outdated"}},
	} {
		if got, ok := sampleFromCommandResult(spec, c.facts, c.now, 0); !ok || got != c.want {
			t.Errorf("at %s: got %+v, %t, want %+v", c.now, got, ok, c.want)
		}
	}
}
