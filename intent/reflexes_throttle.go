package intent

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Throttle holds the limits that a throttle action puts on a copy. At least one of CPU
// and Memory is set.
type Throttle struct {
	CPU    float64  // cores; 0 leaves the CPU limit unchanged
	Memory Bytes    // above this size the copy is slowed down, not killed; 0 leaves the limit unchanged
	For    Duration // how long the limits apply; 0: until the rule's condition clears
}

// The lowest limits of a throttle.
const (
	minThrottleCPU    = 0.01
	minThrottleMemory = MiB
)

// Throttle parses the arguments of a throttle action, such as {cpu = "50%", memory = "256MiB", for = "5m"}. The CPU limit is
// a percentage of one core, or a number of cores such as "0.5".
func (a Action) Throttle() (t Throttle, err error) {
	if err := a.checkArgNames("cpu", "memory", "for"); err != nil {
		return t, err
	}

	if s := a.Args["cpu"]; s != "" {
		if t.CPU, err = parseCores(s); err != nil {
			return t, err
		}
	}

	if s := a.Args["memory"]; s != "" {
		if err := t.Memory.UnmarshalText([]byte(s)); err != nil {
			return t, err
		}
		if t.Memory < minThrottleMemory {
			return t, fmt.Errorf("memory = %s is too little; want at least %s", syntax.Quote(s), minThrottleMemory)
		}
	}

	if s := a.Args["for"]; s != "" {
		if err := t.For.UnmarshalText([]byte(s)); err != nil {
			return t, err
		}
		if t.For < Second || t.For > MaxSpan {
			return t, fmt.Errorf("for = %s is out of bounds; want 1s to %s", syntax.Quote(s), MaxSpan)
		}
	}

	if t.CPU == 0 && t.Memory == 0 {
		return t, errors.New("throttle needs cpu or memory, as in throttle(\"web\", { cpu = \"50%\" })")
	}
	return t, nil
}

// parseCores parses a share of one core, "50%", or a number of cores.
func parseCores(s string) (float64, error) {
	number, percent := strings.CutSuffix(s, "%")
	v, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if percent {
		v /= 100
	}
	if err != nil || !(v >= minThrottleCPU && v <= 4096) { // also refuses NaN
		return 0, fmt.Errorf("cpu = %s is not a share of a core such as 50%%, or cores such as 0.5", syntax.Quote(s))
	}
	return v, nil
}

// checkArgNames returns an error if the action has an argument that is not in names.
func (a Action) checkArgNames(names ...string) error {
	for _, k := range sortedKeys(a.Args) {
		if !slices.Contains(names, k) {
			return fmt.Errorf("%s takes no %s: %s", a.Op, syntax.Quote(k), syntax.AllowedValuesHint(k, names))
		}
	}
	return nil
}
