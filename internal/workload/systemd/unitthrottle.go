//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ThrottleUnit lowers the CPU and memory limits of a systemd unit that is not a copy. If the unit already has a tighter
// limit, that one stays. The new limits persist across restarts of the unit. Calling it again reapplies them if someone else
// has changed them. A zero Throttle restores the limits from the unit's files.
//
// It returns the state needed to undo the throttling, even on error. Pass that state to the next call for the same unit,
// unless the host has rebooted. Before any limit is lowered, the saveState callback must store the state durably; if it
// fails, no limit is lowered. ThrottleUnit also fails without effect if the unit is not running or its cgroup lacks the
// controller.
func ThrottleUnit(
	ctx context.Context, unit string, t workload.Throttle, previous UnitThrottleState, saveState func(UnitThrottleState) error,
) (UnitThrottleState, error) {
	throttler := unitThrottler{
		unit: unit, dir: controlUnits, transient: transientUnits, state: maps.Clone(previous),
		saveState: saveState, canThrottle: CanThrottle, kernelEnforces: kernelEnforces,
	}
	if throttler.state == nil {
		throttler.state = UnitThrottleState{}
	}
	verb := "throttle"
	if t == (workload.Throttle{}) {
		verb = "end the throttle of"
	}
	err := withPID1Connection(ctx, verb, unit, func(p unitConn) error {
		throttler.manager = p
		return throttler.apply(ctx, t)
	})
	return throttler.state, err
}

// unitThrottler throttles one unit.
type unitThrottler struct {
	manager   unitManager
	unit      string
	dir       string // where PID 1 stores runtime changes
	transient string // where PID 1 stores runtime changes of transient units
	state     UnitThrottleState
	saveState func(UnitThrottleState) error
	// Checks of the host, which tests replace.
	canThrottle    func(workload.Throttle) error
	kernelEnforces func(group string, b limitProperty, most uint64) bool
}

// unitManager has the calls to PID 1 that a throttle needs.
type unitManager interface {
	readLimits(ctx context.Context, unit string) (unitLimits, error)
	setProperties(ctx context.Context, unit string, props []property) error
	reload(ctx context.Context) error
}

// unitLimits is a unit with its limits, as PID 1 reports it.
type unitLimits struct {
	id        string // the unit's primary name
	missing   bool
	transient bool   // made by systemd-run or the like, without a file of its own
	group     string // its cgroup; empty if the unit does not run
	effective [len(limitProperties)]uint64
}

func (c unitConn) readLimits(ctx context.Context, name string) (u unitLimits, err error) {
	var unit, service map[string]dbus.Variant
	o := c.Object(pid1.Name, dbus.ObjectPath(objectPath(name)))
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	if err := o.CallWithContext(ctx, pid1.Properties+"GetAll", 0, pid1.Unit).Store(&unit); err != nil {
		return u, err
	}
	if err := o.CallWithContext(ctx, pid1.Properties+"GetAll", 0, pid1.Service).Store(&service); err != nil {
		return u, err
	}
	u = unitLimits{
		id: stringProp(unit, "Id"), missing: stringProp(unit, "LoadState") == "not-found",
		transient: boolProp(unit, "Transient"), group: stringProp(service, "ControlGroup"),
	}
	for i, b := range limitProperties {
		u.effective[i] = numberProp[uint64](service, b.property)
	}
	return u, nil
}

func (c unitConn) setProperties(ctx context.Context, unit string, props []property) error {
	return c.call(ctx, "SetUnitProperties", unit, true, props).Err
}

func (c unitConn) reload(ctx context.Context) error { return c.call(ctx, "Reload").Err }

func (ut *unitThrottler) apply(ctx context.Context, t workload.Throttle) error {
	limits := limitValuesOf(t)
	group, current, err := ut.readSettings(ctx)
	if err != nil {
		return err
	}
	if toRestore := ut.settingsToRestore(current, limits); len(toRestore) > 0 {
		if err := ut.restore(ctx, toRestore); err != nil {
			return err
		}
		if group, current, err = ut.readSettings(ctx); err != nil { // PID 1 has reloaded all unit files
			return err
		}
	}
	return ut.sendLimits(ctx, group, current, t)
}

// readSettings reads the unit's cgroup and current limits.
func (ut *unitThrottler) readSettings(ctx context.Context) (group string, current [len(limitProperties)]settingState, err error) {
	u, err := ut.manager.readLimits(ctx, ut.unit)
	if err == nil && u.missing && len(ut.state) == 0 {
		err = errors.New("there is no such unit")
	}
	dir := ut.dir
	if u.transient {
		dir = ut.transient
	}
	for i, b := range limitProperties {
		if err != nil {
			return "", current, err
		}
		current[i] = settingState{file: filepath.Join(dir, u.id+".d", "50-"+b.setting+".conf"), effective: u.effective[i]}
		current[i].text, err = readFileIfExists(current[i].file)
	}
	return u.group, current, err
}

// readFileIfExists returns the content of a file, or nil if the file does not exist.
func readFileIfExists(path string) (*string, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	s := string(data)
	return &s, err
}

// settingsToRestore returns the settings that were lowered earlier and should now get their original values back.
func (ut *unitThrottler) settingsToRestore(current [len(limitProperties)]settingState, limits [len(limitProperties)]uint64) (toRestore []limitProperty) {
	for i, b := range limitProperties {
		saved, isThrottled := ut.state[b.setting]
		if _, needsThrottle, _ := b.planThrottle(saved, isThrottled, current[i], limits[i]); isThrottled && !needsThrottle {
			toRestore = append(toRestore, b)
		}
	}
	return toRestore
}

// restore undoes the throttling of the given settings. systemd saves each runtime change in a drop-in file, so this reverts
// those files, unless someone else has changed them since. It then runs a daemon-reload, which also applies any edits made
// to the unit's files meanwhile.
func (ut *unitThrottler) restore(ctx context.Context, toRestore []limitProperty) error {
	for _, b := range toRestore {
		saved := ut.state[b.setting]
		content, err := readFileIfExists(saved.File)
		switch {
		case err != nil:
			return err
		case !b.isSetByThrottle(saved, content): // somebody else has changed the drop-in since
		case saved.Before != nil:
			if err := durable.ReplaceNoSync(saved.File, []byte(*saved.Before), 0o644); err != nil {
				return err
			}
		default:
			if err := os.Remove(saved.File); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			_ = os.Remove(filepath.Dir(saved.File)) // fails, as it should, if the directory has other drop-ins
		}
	}
	if err := ut.manager.reload(ctx); err != nil {
		return err
	}
	for _, b := range toRestore {
		delete(ut.state, b.setting)
	}
	return nil
}

// sendLimits sends the changed limits to PID 1, and verifies that they take effect.
func (ut *unitThrottler) sendLimits(ctx context.Context, group string, current [len(limitProperties)]settingState, t workload.Throttle) error {
	limits := limitValuesOf(t)
	var sent []int // indexes into limitProperties
	var fresh []limitProperty
	var props []property
	next := maps.Clone(ut.state)
	for i, b := range limitProperties {
		saved, isThrottled := ut.state[b.setting]
		planned, needsThrottle, send := b.planThrottle(saved, isThrottled, current[i], limits[i])
		if !needsThrottle {
			continue
		}
		if next[b.setting] = planned; !send {
			continue
		}
		if sent, props = append(sent, i), append(props, prop(b.property, limits[i])); !isThrottled {
			fresh = append(fresh, b)
		}
	}

	switch {
	case len(fresh) > 0 && group == "":
		return errors.New("the unit does not run")
	case len(fresh) > 0:
		if err := ut.canThrottle(t); err != nil {
			return err
		}
	}

	// Save the new state before PID 1 gets the limits, so that they can be undone after a crash.
	if len(sent) > 0 {
		if err := ut.saveState(maps.Clone(next)); err != nil {
			return err
		}
	}
	ut.state = next
	if len(sent) == 0 {
		return nil
	}

	err := ut.manager.setProperties(ctx, ut.unit, props)
	if err == nil {
		err = ut.awaitEnforced(ctx, group, sent, limits)
	}
	if err != nil && len(fresh) > 0 {
		return errors.Join(err, ut.restore(ctx, fresh))
	}

	// The saved state lists every limit that we may have set on the unit, in case an update was interrupted. After a
	// successful update, only the newest one can be in effect, so drop the others.
	for _, i := range sent {
		if planned := next[limitProperties[i].setting]; err == nil {
			planned.Told = []uint64{limits[i]}
			next[limitProperties[i].setting] = planned
		}
	}
	return err
}

// Timeout and poll interval of the wait for a new limit: PID 1 updates the cgroup shortly after it has answered.
const (
	enforceTimeout = 2 * time.Second
	enforcePoll    = 5 * time.Millisecond
)

// awaitEnforced waits until the kernel enforces the limits sent to PID 1. PID 1 reports
// no error if the cgroup lacks the controller.
func (ut *unitThrottler) awaitEnforced(ctx context.Context, group string, sent []int, limits [len(limitProperties)]uint64) error {
	if group == "" { // the unit is not running; its next process will be throttled
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, enforceTimeout)
	defer cancel()
	tick := time.NewTicker(enforcePoll)
	defer tick.Stop()
	for _, i := range sent {
		for !ut.kernelEnforces(group, limitProperties[i], limits[i]) {
			select {
			case <-ctx.Done():
				return fmt.Errorf("%s is without effect: its control group %s lacks the controller, or it has ended", limitProperties[i].setting, group)
			case <-tick.C:
			}
		}
	}
	return nil
}

// kernelEnforces reports whether the kernel's limit for a cgroup's resource is at most limit.
func kernelEnforces(group string, b limitProperty, limit uint64) bool {
	const root = "/sys/fs/cgroup"
	if b.setting == "MemoryHigh" {
		n := readCgroupNumbers(filepath.Join(root, group, "memory.high"))
		return len(n) == 1 && n[0] <= limit
	}
	q := readCgroupNumbers(filepath.Join(root, group, "cpu.max")) // cgroup v2: quota and period
	for _, v1 := range []string{"cpu,cpuacct", "cpu"} {
		if dir := filepath.Join(root, v1, group); len(q) == 0 {
			q = append(readCgroupNumbers(filepath.Join(dir, "cpu.cfs_quota_us")), readCgroupNumbers(filepath.Join(dir, "cpu.cfs_period_us"))...)
		}
	}
	// The kernel and PID 1 round small quotas.
	return len(q) == 2 && q[1] > 0 && float64(q[0])/float64(q[1])*1e6 <= float64(limit)*1.01
}

// readCgroupNumbers reads the numbers in a cgroup file. It returns nil for other content,
// such as max or -1.
func readCgroupNumbers(path string) (out []uint64) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	for f := range strings.FieldsSeq(string(b)) {
		n, err := strconv.ParseUint(f, 10, 64)
		if err != nil {
			return nil
		}
		out = append(out, n)
	}
	return out
}
