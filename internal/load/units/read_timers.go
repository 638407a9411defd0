package units

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// resolveService fills in the unit that a timer starts.
func (u *unitFile) resolveService() (err error) {
	if path.Ext(u.name) != ".timer" {
		return nil
	}
	if u.starts, err = expandSpecifiers(u.last("Timer", "Unit"), u.name, ""); err != nil {
		return fmt.Errorf("%s: Unit=: %w", quote(u.name), err)
	}

	if u.starts = cmp.Or(u.starts, strings.TrimSuffix(u.name, ".timer")+".service"); u.index != nil {
		u.starts, _ = u.index.findUnit(u.starts)
	}
	return nil
}

// addServiceOf adds the service that a timer starts, if it is found. Otherwise pairUnits asks for it.
func (r *reader) addServiceOf(timer *unitFile) error {
	if path.Ext(timer.starts) != ".service" || timer.index == nil || r.unitNamed(timer.starts) != nil {
		return nil
	}
	u, err := timer.index.readUnit(timer.starts)
	if u == nil {
		return err
	}
	return r.addUnits(u)
}

// addTimers looks for the timers that start the services, and were not given. A service would otherwise turn from a job
// into a daemon. An enabled timer comes along, and each other one gets a remark.
func (r *reader) addTimers() error {
	enabled := r.installed.enabledUnits()
	candidates := slices.Clone(enabled) // with the instances, which have no file of their own
	for _, u := range r.units {
		candidates = append(candidates, strings.TrimSuffix(u.name, path.Ext(u.name))+".timer")
	}

	timersOf := map[*unitIndex][]*unitFile{}
	for _, service := range r.units {
		if path.Ext(service.name) != ".service" {
			continue
		}
		var timers []*unitFile
		for _, index := range []*unitIndex{service.index, r.installed} {
			if _, known := timersOf[index]; !known && index != nil {
				timersOf[index] = index.readTimers(candidates)
			}
			timers = append(timers, timersOf[index]...)
		}

		seen := map[string]bool{}
		for _, timer := range timers {
			if timer.starts != service.name || seen[timer.name] || r.unitNamed(timer.name) != nil {
				continue
			}
			seen[timer.name] = true
			switch hasTimer := slices.ContainsFunc(r.units, func(u *unitFile) bool { return u.starts == service.name }); {
			case hasTimer:
				service.addRemark("its other timer %s is left out; convert that timer apart, and rename its app", timer.name)
			case !slices.Contains(enabled, timer.name) || !timer.hasRepeatingSchedule():
				service.addRemark("its timer %s is not enabled or does not repeat, and is left out; for a job with its schedule, name that unit too", timer.name)
			default:
				service.addRemark("%s starts it, so it becomes a job with that schedule", timer.name)
				if err := r.addUnits(timer); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// readTimers returns the timers that have a file, and those among more names. One that cannot be read has no settings.
func (x *unitIndex) readTimers(more []string) (timers []*unitFile) {
	names := append(slices.Collect(maps.Keys(x.files)), more...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if path.Ext(name) != ".timer" || isTemplate(name) {
			continue
		}
		switch u, err := x.readUnit(name); {
		case u != nil && u.resolveService() == nil:
			timers = append(timers, u)
		case u != nil || err != nil:
			timers = append(timers, &unitFile{name: name, starts: strings.TrimSuffix(name, ".timer") + ".service"})
		}
	}
	return timers
}

// hasRepeatingSchedule reports whether a timer has a calendar or an interval.
func (u *unitFile) hasRepeatingSchedule() bool {
	return slices.ContainsFunc(u.effective(), func(st setting) bool { return hasAnyPrefix(st.key, "OnCalendar", "OnUnit") })
}
