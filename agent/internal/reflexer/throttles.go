package reflexer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// ThrottlesFile is the name of the file in Dir that lists the throttles in force.
	ThrottlesFile = "throttles.json"
	// throttleRecheck is how often the throttles are checked when nothing triggers a check.
	throttleRecheck = 5 * time.Second
	// unseenTargetGrace gives the rule engine time to rediscover copies, disks and other targets after an agent restart.
	// Until it has passed, a missing target is assumed to still exist.
	unseenTargetGrace = time.Minute
)

// throttle is the CPU or memory limit that one rule puts on one copy or systemd unit.
type throttle struct {
	On     reflexes.Target   `json:"on"`
	Rule   string            `json:"rule"`
	Target reflexes.Target   `json:"target"` // what triggered the rule, such as the host; not necessarily what is throttled
	Act    reflexes.ActionID `json:"act"`
	CPU    float64           `json:"cpu,omitempty"`    // cores
	Memory int64             `json:"memory,omitempty"` // bytes
	Boot   string            `json:"boot"`
	Until  reflexes.Uptime   `json:"until,omitempty"` // when the throttle expires; 0 means when the rule's condition clears
	// Pid is the main process of a throttled copy. The throttle ends when that process exits. It is 0 for a systemd unit,
	// whose throttle survives restarts.
	Pid   int    `json:"pid,omitempty"`
	Start uint64 `json:"start,omitempty"` // start time of the process, as the kernel reports it
}

// String names the target and its limits.
func (t throttle) String() string {
	words := []string{t.On.Name, "held to"}
	if t.CPU > 0 {
		words = append(words, fmt.Sprintf("%g cores", t.CPU))
	}
	if t.Memory > 0 {
		words = append(words, fmt.Sprintf("%d bytes", t.Memory))
	}
	return strings.Join(words, " ")
}

// throttles holds the limits that reflexes put on copies and systemd units. If a target has several, the tightest applies.
// Each throttle is saved before it is applied, so that the agent can end it after a crash. It is safe for concurrent use.
type throttles struct {
	self        *mesh.Self
	assignments mesh.Assignments
	copies      Copies
	freeze      FreezeStateSource
	rules       *ruleSet
	log         *slog.Logger

	path      string
	startedAt reflexes.Uptime // the host's uptime when the agent started
	wake      chan struct{}   // cap 1: a throttle may have ended
	pid1      unitThrottler

	mu             sync.Mutex
	list           []throttle
	units          map[string]systemd.UnitThrottleState // the settings given to systemd, by unit
	needsApply     map[reflexes.Target]string           // targets whose limits must be applied again, with the last error
	fileStale      bool                                 // the file lists throttles that have ended
	unitsCheckedAt reflexes.Uptime                      // when the units were last checked

}

// throttleState is the content of ThrottlesFile.
type throttleState struct {
	List  []throttle                           `json:"list"`
	Boot  string                               `json:"boot"`
	Units map[string]systemd.UnitThrottleState `json:"units,omitempty"`
}

// openThrottles loads the throttles of the agent's previous run.
func openThrottles(cfg *Config, rules *ruleSet) (*throttles, error) {
	t := &throttles{
		self: cfg.Mesh.Self, assignments: cfg.Assignments, copies: cfg.Copies, freeze: cfg.Freeze, rules: rules, log: cfg.Logger,
		path: filepath.Join(cfg.DataDir, Dir, ThrottlesFile), startedAt: cfg.Mesh.Self.Uptime(), wake: make(chan struct{}, 1),
		pid1: systemd.ThrottleUnit, units: map[string]systemd.UnitThrottleState{}, needsApply: map[reflexes.Target]string{},
	}
	var held throttleState
	if err := durable.ReadOrQuarantine(t.path, fileFormat, &held, t.log,
		"a copy that is still throttled is free after its next restart, a unit after systemctl revert or the next boot"); err != nil {
		return nil, err
	}

	boot, _ := t.self.Clock()
	t.list = slices.DeleteFunc(held.List, func(one throttle) bool { return one.Boot != boot })
	if held.Boot == boot && held.Units != nil {
		t.units = held.Units
	}

	for _, one := range t.list {
		t.needsApply[one.On] = "" // the driver may have lost the limit
	}
	for unit := range t.units {
		t.needsApply[unitTarget(unit)] = ""
	}
	t.triggerReconcile()
	return t, nil
}

// triggerReconcile makes run check the throttles without waiting for its timer. It never blocks.
func (t *throttles) triggerReconcile() {
	wakeup.Send(t.wake)
}

// throttleCopy throttles a copy.
func (t *throttles) throttleCopy(ctx context.Context, id workload.CopyID, o ApprovedAction) error {
	one := throttle{On: reflexes.CopyTarget(id.String())}
	if one.Pid, one.Start = t.mainProcess(id); one.Pid == 0 {
		return errors.New("it does not run")
	}
	return t.add(ctx, one, o)
}

// add fills in a throttle with the CPU and memory limits that the action specifies. It saves the throttle to disk, and then
// applies it.
func (t *throttles) add(ctx context.Context, entry throttle, o ApprovedAction) error {
	args, err := o.Do.Throttle()
	if err != nil {
		return err
	}
	boot, up := t.self.Clock()
	entry.Rule, entry.Target, entry.Act, entry.CPU, entry.Memory, entry.Boot = o.Rule, o.Target, o.ID, args.CPU, int64(args.Memory), boot
	if args.For > 0 {
		entry.Until = up + args.For.Std()
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	before := slices.Clone(t.list)
	t.list = slices.DeleteFunc(t.list, func(x throttle) bool { return x.On == entry.On && x.Rule == entry.Rule && x.Target == entry.Target })
	t.list = append(t.list, entry)
	if err = t.save(); err == nil {
		if err = t.apply(ctx, entry.On); err == nil {
			t.triggerReconcile() // the rule's condition may have cleared meanwhile
			return nil
		}
	}

	// Saving or applying has failed: roll back.
	t.list = before
	return errors.Join(err, t.save(), t.apply(ctx, entry.On))
}

// mainProcess returns the pid and start time of a copy's main process, or zeros if the copy is not running.
func (t *throttles) mainProcess(id workload.CopyID) (pid int, start uint64) {
	for _, r := range t.copies.Reports() {
		if r.ID == id && r.Pid != 0 {
			if st, err := program.ReadStat(r.Pid); err == nil && st.Running() {
				return r.Pid, st.Start
			}
		}
	}
	return 0, 0
}

// save writes the throttles. They must survive the agent, but not a reboot. The caller holds mu.
func (t *throttles) save() error {
	boot, _ := t.self.Clock()
	data, err := durable.Marshal(fileFormat, throttleState{List: t.list, Boot: boot, Units: t.units})
	if err != nil {
		return err
	}
	if err := durable.ReplaceNoSync(t.path, data, 0o600); err != nil {
		return fmt.Errorf("save throttle state: %w", err)
	}
	return nil
}

// apply gives the driver or systemd the effective limits of a copy or unit. The caller holds mu.
func (t *throttles) apply(ctx context.Context, on reflexes.Target) error {
	var all workload.Throttle
	for _, x := range t.list {
		if x.On == on {
			all.CPU, all.Memory = tighterLimit(all.CPU, x.CPU), tighterLimit(all.Memory, x.Memory)
		}
	}

	var err error
	if on.Scope == reflexes.ScopeUnit {
		err = t.applyToUnit(ctx, on.Name, all)
	} else if id, e := workload.ParseCopyID(on.Name); e != nil {
		err = e
	} else {
		err = t.copies.Throttle(ctx, id, all)
	}

	if err == nil {
		delete(t.needsApply, on)
		return nil
	}
	if why := err.Error(); t.needsApply[on] != why { // log it once
		t.needsApply[on] = why
		t.log.Warn("apply throttle", "target", on.String(), "error", err)
	}
	return err
}

// tighterLimit returns the lesser of two bounds, where 0 means unbounded.
func tighterLimit[T float64 | int64](a, b T) T {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// run ends expired throttles until ctx ends. Throttles stay when the agent stops, and its next
// run resumes them.
func (t *throttles) run(ctx context.Context) {
	for {
		changed := t.copies.Changed()
		wake := t.reconcile(ctx)
		if !t.hasWork() {
			changed = nil
		}
		timer := time.NewTimer(wake)
		select {
		case <-ctx.Done():
		case <-t.wake:
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

func (t *throttles) hasWork() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.list)+len(t.needsApply) > 0
}

// reconcile ends expired throttles, and returns the time until the next check.
func (t *throttles) reconcile(ctx context.Context) time.Duration {
	if !t.hasWork() {
		return time.Hour
	}
	t.mu.Lock()
	// Snapshot the throttles before querying the rules. A throttle added after the query could otherwise be lifted on the
	// basis of stale information.
	seen := slices.Clone(t.list)
	t.mu.Unlock()
	list, known := t.rules.ruleStates(ctx)
	active, rules := t.rules.openIncidents(list)
	return t.expireAndApply(ctx, seen, func(one throttle, now reflexes.Uptime) bool { return t.hasEnded(one, now, active, rules, known) })
}

// expireAndApply removes each candidate throttle that the callback reports as ended. It then applies all pending changes of
// limits, and returns the time until the next check.
func (t *throttles) expireAndApply(ctx context.Context, candidates []throttle, hasEnded func(entry throttle, now reflexes.Uptime) bool) time.Duration {
	now := t.self.Uptime()
	t.mu.Lock()
	defer t.mu.Unlock()

	wake := throttleRecheck
	var keep []throttle
	for _, one := range t.list {
		if slices.Contains(candidates, one) && hasEnded(one, now) {
			t.needsApply[one.On], t.fileStale = "", true
			t.log.Info("throttle ended", "reflex", one.Rule, "target", one.On.String())
			continue
		}
		if one.Until > now {
			wake = min(wake, one.Until-now)
		}
		keep = append(keep, one)
	}
	t.list = keep

	t.recheckUnits(now)
	for on := range t.needsApply {
		if err := t.apply(ctx, on); err != nil && !t.isAssignedHere(on) {
			delete(t.needsApply, on) // the copy has left this host
		}
	}
	// Remove ended throttles from the state file only after their limits have been lifted. A crash in between would
	// otherwise leave a limit in place that the agent no longer knows about.
	if t.fileStale && len(t.needsApply) == 0 {
		if err := t.save(); err != nil {
			t.log.Warn("save throttle state", "error", err)
		}
		t.fileStale = false
	}
	return wake
}

// hasEnded reports whether a throttle should be lifted. It always should once its process has exited or its rule has been
// deleted. It also ends when it expires or the rule's condition clears, but not while the mesh is frozen.
func (t *throttles) hasEnded(entry throttle, now reflexes.Uptime, active map[ruleTarget]bool, rules map[string]bool, known bool) bool {
	if entry.On.Scope != reflexes.ScopeUnit {
		if st, err := program.ReadStat(entry.Pid); err != nil || st.Start != entry.Start || !st.Running() {
			return true
		}
	}

	if !known {
		return false
	}
	if !rules[entry.Rule] {
		return true
	}

	wanted, there := active[ruleTarget{entry.Rule, entry.Target}]
	ends := !wanted && (there || now-t.startedAt > unseenTargetGrace)
	if entry.Until > 0 {
		ends = now >= entry.Until
	}
	return ends && checkNotFrozen(t.freeze, appOf(entry.On), false) == nil
}

// isAssignedHere reports whether the target is a copy that is assigned to this host, or a systemd unit.
func (t *throttles) isAssignedHere(on reflexes.Target) bool {
	if on.Scope == reflexes.ScopeUnit {
		return true
	}
	for _, a := range t.assignments.Current().Assignments {
		if id := (workload.CopyID{App: a.Placement.App, N: a.Placement.N}); id.String() == on.Name {
			return true
		}
	}
	return false
}

// describe describes the throttles of a rule for a target.
func (t *throttles) describe(rule string, target reflexes.Target) (out []string) {
	now := t.self.Uptime()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, one := range t.list {
		if one.Rule != rule || one.Target != target {
			continue
		}
		s := one.String() + " until it is over"
		if one.Until > 0 {
			s = fmt.Sprintf("%s for another %s", one, max(one.Until-now, 0).Round(time.Second))
		}
		out = append(out, s)
	}
	return out
}

// checkThrottle validates the CPU and memory limits of a throttle action. The callback checks that this host can enforce
// them.
func checkThrottle(do intent.Action, checkSupported func(workload.Throttle) error) error {
	t, err := do.Throttle()
	if err == nil {
		err = checkSupported(workload.Throttle{CPU: t.CPU, Memory: int64(t.Memory)})
	}
	if err != nil {
		return fmt.Errorf("throttle: %w", err)
	}
	return nil
}
