package reflexer

import (
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// uptimeEvery is how often the uptime of copies is emitted.
const uptimeEvery = 2 * time.Second

// copyStatusSense is the sense for the state of this host's copies, such as their readiness, restarts and uptime. It also keeps
// the list of copies that other senses monitor.
type copyStatusSense struct {
	self    *mesh.Self
	copies  Copies
	rules   *ruleSet
	history *copyHistory

	assignments mesh.Assignments
	loop        *engineLoop
	watched     *senses.MonitoredCopies
}

// Name implements senses.Sense.
func (s *copyStatusSense) Name() string { return "copies" }

// Vars implements senses.Sense.
func (s *copyStatusSense) Vars() []reflexes.VarID {
	return []reflexes.VarID{
		reflexes.AppRunning, reflexes.AppReady, reflexes.AppRestarts, reflexes.AppUptime, reflexes.CheckFailures, reflexes.CheckTimeouts,
		reflexes.AppCopies, reflexes.AppReadyRatio,
	}
}

// Run implements senses.Sense.
func (s *copyStatusSense) Run(ctx context.Context, emit senses.Emit) error {
	collector := copyReadingCollector{sense: s, known: map[string]copies.CopyReport{}, apps: map[string][2]int{}}
	tick := time.NewTicker(uptimeEvery)
	defer tick.Stop()
	for {
		changed := s.copies.Changed()
		if facts := collector.collect(s.copies.Reports(), s.self.Uptime()); len(facts) > 0 {
			emit(facts)
		}
		select {
		case <-ctx.Done():
			s.watched.Set(nil)
			return nil
		case <-changed:
		case <-tick.C:
		}
	}
}

// copyReadingCollector converts the status of the local copies into readings for the rule engine. It emits a value only when it has
// changed, except for uptimes.
type copyReadingCollector struct {
	sense    *copyStatusSense
	known    map[string]copies.CopyReport // the last report of each copy, by copy ID
	apps     map[string][2]int            // by app: the number of copies, and of ready copies
	readings []reflexes.Reading
	now      reflexes.Uptime
}

func (c *copyReadingCollector) collect(reports []copies.CopyReport, now reflexes.Uptime) []reflexes.Reading {
	c.readings, c.now = c.readings[:0], now
	seen, apps := map[string]bool{}, map[string][2]int{}
	list := make([]senses.Copy, 0, len(reports))

	asked := map[string]intent.Resources{} // the resources that each app has declared
	assignments := c.sense.assignments.Current().Assignments
	for _, a := range assignments {
		asked[a.Placement.App] = a.Spec.Resources
	}

	for _, r := range reports {
		id := r.ID.String()
		seen[id] = true
		resources := asked[r.ID.App]
		list = append(list, senses.Copy{ID: id, PID: r.Pid, Memory: int64(spec.MaxMemory(resources)), CPU: spec.MaxCPU(resources)})
		c.addCopyReadings(id, r)
		n := apps[r.ID.App]
		n[0]++
		if r.Ready {
			n[1]++
		}
		apps[r.ID.App] = n
	}

	c.sense.watched.Set(list)
	c.addAppReadings(apps)
	for id := range c.known {
		if !seen[id] {
			c.forgetCopy(id)
		}
	}

	// The engine also learns of a copy by its exit. That copy may have been removed while this sense did not run.
	for _, id := range c.sense.history.exitedCopies() {
		if !seen[id] && !slices.ContainsFunc(assignments, func(a state.Assignment) bool { return a.Placement.Key().String() == id }) {
			c.forgetCopy(id)
		}
	}
	return c.readings
}

// addCopyReadings adds a reading for each value of one copy that has changed.
func (c *copyReadingCollector) addCopyReadings(id string, r copies.CopyReport) {
	t := reflexes.CopyTarget(id)
	previous, known := c.known[id]
	c.known[id] = r

	if !known {
		c.sense.rules.set.AddExternalReadings([]reflexes.Reading{{Var: reflexes.ExitCount, Target: t, Value: reflexes.Int(c.sense.history.exitCount(id)), At: c.now}})
	}
	if !known || previous.Restarts != r.Restarts {
		c.sense.publishRestartCount(id, r.Restarts)
	}
	if (r.Ready || r.BestReady > 0) && c.sense.history.markFirstReady(id, r.Generation) {
		c.sense.loop.Mute("", t, c.now, true)
	}

	cause := c.sense.history.causeOfChange(id, c.now)
	if r.State == topology.CopyStopped || r.State == topology.CopyStopping && cause.Kind == reflexes.CauseNone {
		cause = reflexes.Cause{Kind: reflexes.CauseRequested}
	}
	add := func(changed bool, v reflexes.VarID, value reflexes.Value) {
		if !known || changed {
			c.readings = append(c.readings, reflexes.Reading{Var: v, Target: t, Value: value, At: c.now, Cause: cause})
		}
	}

	another := previous.Pid != r.Pid || previous.State != r.State
	add(another, reflexes.AppRunning, reflexes.Bool(r.Pid != 0))
	add(another || previous.Ready != r.Ready, reflexes.AppReady, reflexes.Bool(r.Ready))
	add(previous.Failures != r.Failures, reflexes.CheckFailures, reflexes.Int(int64(r.Failures)))
	add(previous.Timeouts != r.Timeouts, reflexes.CheckTimeouts, reflexes.Int(int64(r.Timeouts)))
	var up float64
	if r.Pid != 0 && !r.Since.IsZero() {
		up = max(time.Since(r.Since), 0).Seconds()
	}
	cause = reflexes.Cause{}
	add(true, reflexes.AppUptime, reflexes.Float(up))
}

// addAppReadings adds the number of local copies and their ready ratio, for each app where those have changed.
func (c *copyReadingCollector) addAppReadings(totalAndReadyByApp map[string][2]int) {
	for app, n := range totalAndReadyByApp {
		if c.apps[app] == n {
			continue
		}
		t := reflexes.Target{Scope: reflexes.ScopeApp, Name: app}
		c.readings = append(c.readings,
			reflexes.Reading{Var: reflexes.AppCopies, Target: t, Value: reflexes.Int(int64(n[0])), At: c.now},
			reflexes.Reading{Var: reflexes.AppReadyRatio, Target: t, Value: reflexes.Float(float64(n[1]) / float64(n[0])), At: c.now})
	}
	for app := range c.apps {
		if _, there := totalAndReadyByApp[app]; !there {
			t := reflexes.Target{Scope: reflexes.ScopeApp, Name: app}
			c.readings = append(c.readings, reflexes.Reading{Var: reflexes.AppCopies, Target: t, At: c.now},
				reflexes.Reading{Var: reflexes.AppReadyRatio, Target: t, At: c.now})
			c.sense.loop.Forget(t)
		}
	}
	c.apps = totalAndReadyByApp
}

// forgetCopy marks the variables of a removed copy as unknown.
func (c *copyReadingCollector) forgetCopy(id string) {
	t := reflexes.CopyTarget(id)
	delete(c.known, id)
	for _, v := range c.sense.Vars() {
		if v.Info().Scope == reflexes.ScopeCopy && v != reflexes.AppRestarts {
			c.readings = append(c.readings, reflexes.Reading{Var: v, Target: t, At: c.now})
		}
	}

	ends := []reflexes.VarID{reflexes.AppRestarts, reflexes.ExitCode, reflexes.ExitSignal, reflexes.ExitRan, reflexes.ExitOOM, reflexes.ExitCount}
	over := make([]reflexes.Reading, len(ends))
	for i, v := range ends {
		over[i] = reflexes.Reading{Var: v, Target: t, At: c.now}
	}
	c.sense.rules.set.AddExternalReadings(over)

	c.sense.history.forget(id)
	c.sense.loop.Forget(t)
}

// handleEvent passes a copy's exits and restarts to the rule engine as they happen, so that rules can react quickly. That
// also keeps them in order: a restart count that arrived after the next exit could trigger the same rule a second time.
func (s *copyStatusSense) handleEvent(e copies.Event, eventID string) {
	if d, again := e.Data.(events.AppRestarted); again {
		s.publishRestartCount(e.Copy.String(), d.Start-1)
		return
	}
	exit, ended := s.history.recordEvent(e, eventID, s.self.Uptime())
	if !ended {
		return
	}
	if (exit.Signal == "SIGKILL" || exit.Unseen) && !exit.OOM && s.rules.isVariableRead(reflexes.ExitOOM) {
		time.AfterFunc(oomDelay, func() {
			killed, ok := s.watched.LastOOMKill(exit.Copy)
			exit.OOM = ok && isRecentOOMKill(killed, exit.At)
			s.publishExit(exit)
		})
		return
	}
	s.publishExit(exit)
}

// publishRestartCount passes a copy's restart count to the engine.
func (s *copyStatusSense) publishRestartCount(copy string, restarts int) {
	now := s.self.Uptime()
	s.rules.set.AddExternalReadings([]reflexes.Reading{{
		Var: reflexes.AppRestarts, Target: reflexes.CopyTarget(copy), Value: reflexes.Int(int64(restarts)), At: now, Cause: s.history.causeOfChange(copy, now),
	}})
}

// publishExit passes the details of a copy's exit, such as its exit code, to the rule engine. It omits the first
// reading, app.running, which the sense's main loop already supplies.
func (s *copyStatusSense) publishExit(exit reflexes.Exit) {
	s.rules.set.AddExternalReadings(exit.AppendReadings(nil)[1:])
}

// isRecentOOMKill reports whether the last OOM kill in a copy is recent enough to explain its exit.
func isRecentOOMKill(killed, ended reflexes.Uptime) bool { return killed > ended-oomExitWindow }
