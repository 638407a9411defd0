package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// uptimeEvery is how often the uptime of copies is emitted.
const uptimeEvery = 2 * time.Second

// copySense is the sensor for the state of this host's copies, such as their readiness, restarts and uptime. It also keeps
// the list of copies that other sensors monitor.
type copySense struct {
	self    *mesh.Self
	copies  Copies
	rules   *ruleSet
	history *copyHistory

	assignments mesh.Assignments
	loop        *loop
	watched     *senses.Copies
}

// Name implements senses.Sense.
func (s *copySense) Name() string { return "copies" }

// Vars implements senses.Sense.
func (s *copySense) Vars() []reflexes.VarID {
	return []reflexes.VarID{
		reflexes.AppRunning, reflexes.AppReady, reflexes.AppRestarts, reflexes.AppUptime, reflexes.CheckFailures, reflexes.CheckTimeouts,
		reflexes.AppCopies, reflexes.AppReadyRatio,
	}
}

// Run implements senses.Sense.
func (s *copySense) Run(ctx context.Context, emit senses.Emit) error {
	collector := copyFacts{sense: s, known: map[string]copies.CopyReport{}, apps: map[string][2]int{}}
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

// copyFacts converts the status of the local copies into readings for the rule engine. It emits a value only when it has
// changed, except for uptimes.
type copyFacts struct {
	sense *copySense
	known map[string]copies.CopyReport // the last report of each copy, by copy ID
	apps  map[string][2]int            // by app: the number of copies, and of ready copies
	facts []reflexes.Fact
	now   reflexes.Boot
}

func (f *copyFacts) collect(reports []copies.CopyReport, now reflexes.Boot) []reflexes.Fact {
	f.facts, f.now = f.facts[:0], now
	seen, apps := map[string]bool{}, map[string][2]int{}
	list := make([]senses.Copy, 0, len(reports))

	asked := map[string]intent.Resources{} // the resources that each app has declared
	for _, a := range f.sense.assignments.Current().Assignments {
		asked[a.Placement.App] = a.Spec.Resources
	}

	for _, r := range reports {
		id := r.ID.String()
		seen[id] = true
		of := asked[r.ID.App]
		list = append(list, senses.Copy{ID: id, PID: r.Pid, Memory: int64(of.MaxMemory()), CPU: of.MaxCPU()})
		f.addCopyFacts(id, r)
		n := apps[r.ID.App]
		n[0]++
		if r.Ready {
			n[1]++
		}
		apps[r.ID.App] = n
	}

	f.sense.watched.Set(list)
	f.addAppFacts(apps)
	for id := range f.known {
		if !seen[id] {
			f.forgetCopy(id)
		}
	}
	return f.facts
}

// addCopyFacts adds a reading for each value of one copy that has changed.
func (f *copyFacts) addCopyFacts(id string, r copies.CopyReport) {
	t := reflexes.CopyTarget(id)
	was, known := f.known[id]
	f.known[id] = r

	if !known {
		f.sense.rules.set.Offer([]reflexes.Fact{{Var: reflexes.ExitCount, Target: t, Value: reflexes.Int(f.sense.history.exitCount(id)), At: f.now}})
	}
	if !known || was.Restarts != r.Restarts {
		f.sense.sendRestartCountToEngine(id, r.Restarts)
	}
	if (r.Ready || r.BestReady > 0) && f.sense.history.markFirstReady(id, r.Generation) {
		f.sense.loop.Mute("", t, f.now, true)
	}

	cause := f.sense.history.causeOfChange(id, f.now)
	if r.State == topology.CopyStopped || r.State == topology.CopyStopping && cause.Kind == reflexes.CauseNone {
		cause = reflexes.Cause{Kind: reflexes.CauseRequested}
	}
	add := func(changed bool, v reflexes.VarID, value reflexes.Value) {
		if !known || changed {
			f.facts = append(f.facts, reflexes.Fact{Var: v, Target: t, Value: value, At: f.now, Cause: cause})
		}
	}

	another := was.Pid != r.Pid || was.State != r.State
	add(another, reflexes.AppRunning, reflexes.Bool(r.Pid != 0))
	add(another || was.Ready != r.Ready, reflexes.AppReady, reflexes.Bool(r.Ready))
	add(was.Failures != r.Failures, reflexes.CheckFailures, reflexes.Int(int64(r.Failures)))
	add(was.Timeouts != r.Timeouts, reflexes.CheckTimeouts, reflexes.Int(int64(r.Timeouts)))
	var up float64
	if r.Pid != 0 && !r.Since.IsZero() {
		up = max(time.Since(r.Since), 0).Seconds()
	}
	cause = reflexes.Cause{}
	add(true, reflexes.AppUptime, reflexes.Float(up))
}

// addAppFacts adds the number of local copies and their ready ratio, for each app where those have changed.
func (f *copyFacts) addAppFacts(now map[string][2]int) {
	for app, n := range now {
		if f.apps[app] == n {
			continue
		}
		t := reflexes.Target{Scope: reflexes.ScopeApp, Name: app}
		f.facts = append(f.facts,
			reflexes.Fact{Var: reflexes.AppCopies, Target: t, Value: reflexes.Int(int64(n[0])), At: f.now},
			reflexes.Fact{Var: reflexes.AppReadyRatio, Target: t, Value: reflexes.Float(float64(n[1]) / float64(n[0])), At: f.now})
	}
	for app := range f.apps {
		if _, there := now[app]; !there {
			t := reflexes.Target{Scope: reflexes.ScopeApp, Name: app}
			f.facts = append(f.facts, reflexes.Fact{Var: reflexes.AppCopies, Target: t, At: f.now}, reflexes.Fact{Var: reflexes.AppReadyRatio, Target: t, At: f.now})
			f.sense.loop.Forget(t)
		}
	}
	f.apps = now
}

// forgetCopy marks the variables of a removed copy as unknown.
func (f *copyFacts) forgetCopy(id string) {
	t := reflexes.CopyTarget(id)
	delete(f.known, id)
	for _, v := range f.sense.Vars() {
		if v.Info().Scope == reflexes.ScopeCopy && v != reflexes.AppRestarts {
			f.facts = append(f.facts, reflexes.Fact{Var: v, Target: t, At: f.now})
		}
	}

	ends := []reflexes.VarID{reflexes.AppRestarts, reflexes.ExitCode, reflexes.ExitSignal, reflexes.ExitRan, reflexes.ExitOOM, reflexes.ExitCount}
	over := make([]reflexes.Fact, len(ends))
	for i, v := range ends {
		over[i] = reflexes.Fact{Var: v, Target: t, At: f.now}
	}
	f.sense.rules.set.Offer(over)

	f.sense.history.forget(id)
	f.sense.loop.Forget(t)
}

// handleEvent passes a copy's exits and restarts to the rule engine as they happen, so that rules can react quickly. That
// also keeps them in order: a restart count that arrived after the next exit could trigger the same rule a second time.
func (s *copySense) handleEvent(e copies.Event, id string) {
	if d, again := e.Data.(events.AppRestarted); again {
		s.sendRestartCountToEngine(e.Copy.String(), d.Start-1)
		return
	}
	exit, ended := s.history.recordEvent(e, id, s.self.Uptime())
	if !ended {
		return
	}
	if (exit.Signal == "SIGKILL" || exit.Unseen) && !exit.OOM && s.rules.isVariableRead(reflexes.ExitOOM) {
		time.AfterFunc(oomDelay, func() {
			killed, ok := s.watched.Killed(exit.Copy)
			exit.OOM = ok && isRecentOOMKill(killed, exit.At)
			s.sendExitToEngine(exit)
		})
		return
	}
	s.sendExitToEngine(exit)
}

// sendRestartCountToEngine passes a copy's restart count to the engine.
func (s *copySense) sendRestartCountToEngine(copy string, restarts int) {
	now := s.self.Uptime()
	s.rules.set.Offer([]reflexes.Fact{{
		Var: reflexes.AppRestarts, Target: reflexes.CopyTarget(copy), Value: reflexes.Int(int64(restarts)), At: now, Cause: s.history.causeOfChange(copy, now),
	}})
}

// sendExitToEngine passes the details of a copy's exit, such as its exit code, to the rule engine. It omits the first
// reading, app.running, which the sensor's main loop already supplies.
func (s *copySense) sendExitToEngine(exit reflexes.Exit) {
	s.rules.set.Offer(exit.Facts(nil)[1:])
}

// isRecentOOMKill reports whether the last OOM kill in a copy is recent enough to explain its exit.
func isRecentOOMKill(killed, ended reflexes.Boot) bool { return killed > ended-oomExitWindow }
