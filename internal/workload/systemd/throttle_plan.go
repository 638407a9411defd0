//go:build linux

package systemd

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// unbounded is PID 1's value for a limit that is not set.
const unbounded = uint64(math.MaxUint64)

// percent is 1 % of a core in microseconds per second, which is how systemd measures CPU quotas. PID 1 stores whole percents
// only, and loses fractions at the next reload.
const percent = 10_000

// limitProperty names a unit property that limits a resource.
type limitProperty struct {
	property string // its name on D-Bus
	setting  string // its name in a drop-in file
}

// limitProperties are the unit properties that a throttle sets.
var limitProperties = [...]limitProperty{{"CPUQuotaPerSecUSec", "CPUQuota"}, {"MemoryHigh", "MemoryHigh"}}

// limitValuesOf returns the property values for t, in the order of limitProperties.
func limitValuesOf(t workload.Throttle) (limits [len(limitProperties)]uint64) {
	limits = [...]uint64{unbounded, unbounded}
	if t.CPU > 0 {
		limits[0] = max(uint64(math.Round(t.CPU*1e6))/percent, 1) * percent
	}
	if t.Memory > 0 {
		limits[1] = uint64(t.Memory)
	}
	return limits
}

// parseDropIn returns the value that a drop-in file, as PID 1 writes it, sets for this property.
func (p limitProperty) parseDropIn(text string) (value uint64, ok bool) {
	for line := range strings.Lines(text) {
		s, found := strings.CutPrefix(strings.TrimSpace(line), p.setting+"=")
		if !found {
			continue
		}

		share, isShare := strings.CutSuffix(s, "%")
		n, err := strconv.ParseFloat(share, 64)
		switch {
		case s == "" || s == "infinity":
			value, ok = unbounded, true
		case err != nil || n < 0:
			ok = false
		case isShare:
			value, ok = uint64(math.Round(n*percent)), true
		default:
			value, ok = uint64(n), true
		}
	}
	return value, ok
}

// UnitThrottleState is the state needed to undo the throttling of a systemd unit. It has one entry for each lowered setting, such as
// CPUQuota, and is empty if the unit is not throttled. The caller must persist it, so that it survives a restart of the
// agent.
type UnitThrottleState map[string]ThrottledSetting

// ThrottledSetting describes one unit setting, such as CPUQuota, that was lowered to throttle the unit. It includes what is needed to
// restore the setting.
type ThrottledSetting struct {
	File   string   `json:"file"`             // the drop-in to which PID 1 writes the setting
	Before *string  `json:"before,omitempty"` // the drop-in's earlier content; nil: there was none
	Own    uint64   `json:"own"`              // the unit's limit without the throttle, when last seen
	Told   []uint64 `json:"told"`             // limits that the throttle may have sent to PID 1, to recognise its own changes
}

// settingState is the current state of one setting of a unit.
type settingState struct {
	file      string  // the drop-in to which PID 1 writes the setting
	text      *string // the drop-in's content; nil: there is none
	effective uint64  // the effective limit
}

// isSetByThrottle reports whether the limit in a drop-in file was set by our own throttling, as opposed to by an
// administrator.
func (p limitProperty) isSetByThrottle(saved ThrottledSetting, dropInContent *string) bool {
	if dropInContent == nil {
		return false
	}
	v, ok := p.parseDropIn(*dropInContent)
	return ok && slices.Contains(saved.Told, v)
}

// planThrottle works out how to lower one setting of a unit to the given limit. It returns the state to save, whether
// throttling is needed at all, and whether systemd must be given the new value. No throttling is needed if the unit's own
// limit is already as tight. If someone else has changed the setting meanwhile, their value is the one to restore later.
func (p limitProperty) planThrottle(
	saved ThrottledSetting, isThrottled bool, current settingState, limit uint64,
) (next ThrottledSetting, needsThrottle, needsUpdate bool) {
	if limit == unbounded {
		return ThrottledSetting{}, false, false
	}

	next = ThrottledSetting{File: current.file, Before: saved.Before, Own: saved.Own, Told: []uint64{limit}}
	ours := isThrottled && saved.File == current.file && p.isSetByThrottle(saved, current.text)
	if !ours {
		next.Before = current.text
	}
	if !isThrottled || !slices.Contains(saved.Told, current.effective) {
		next.Own = current.effective
	}
	if next.Own <= limit {
		return ThrottledSetting{}, false, false
	}

	if needsUpdate = !ours || current.effective != limit; !needsUpdate {
		v, _ := p.parseDropIn(*current.text)
		needsUpdate = v != limit
	}
	if needsUpdate {
		for _, v := range saved.Told {
			if v != limit {
				next.Told = append(next.Told, v)
			}
		}
	}
	return next, true, needsUpdate
}
