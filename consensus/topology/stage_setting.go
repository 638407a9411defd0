package topology

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The bounds and the default for how long a new rule is watched at each step of its gradual rollout.
const (
	MinReflexStage = time.Second
	MaxReflexStage = 24 * time.Hour

	defaultReflexStage = 2 * time.Minute
)

// ReflexStage is the mesh setting for the gradual rollout of new or changed self-healing rules. It says how long a rule must
// run without problems before it is enabled on more hosts. The zero value selects the default.
type ReflexStage struct {
	Off bool            `json:"off,omitempty"` // no gradual rollout: new rules take effect on all hosts at once
	For intent.Duration `json:"for,omitempty"` // duration of each stage; 0 means the default
}

// SetReflexStage is the command that sets how fast new self-healing rules are rolled out to the hosts. Users know the
// setting as reflex_stage. A new value also applies to rollouts in progress.
type SetReflexStage struct {
	ReflexStage ReflexStage `json:"reflex_stage"`
}

// ReflexStage returns the mesh setting reflex_stage.
func (s *State) ReflexStage() ReflexStage { return s.reflexStage }

// Bake returns how long each stage lasts, or 0 if staging is off.
func (r ReflexStage) Bake() time.Duration {
	switch {
	case r.Off:
		return 0
	case r.For == 0:
		return defaultReflexStage
	}
	return r.For.Std()
}

// String is the setting as users write it: "off", or "2m".
func (r ReflexStage) String() string {
	if r.Off {
		return "off"
	}
	return intent.Duration(r.Bake()).String()
}

// ParseReflexStage parses "off" or "0", "on" for the default, or a duration.
func ParseReflexStage(s string) (ReflexStage, error) {
	switch s {
	case "off", "0":
		return ReflexStage{Off: true}, nil
	case "on":
		return ReflexStage{}, nil
	}
	const want = "want off, on, or how long each stage has to be calm, such as 2m"
	var d intent.Duration
	if err := d.UnmarshalText([]byte(s)); err != nil {
		return ReflexStage{}, fmt.Errorf("set reflex_stage to %q: %w; %s", Clip(s), err, want)
	}
	r := ReflexStage{For: d}
	if why := r.whyInvalid(); why != "" || d == 0 {
		return ReflexStage{}, fmt.Errorf("set reflex_stage to %q: %s; %s", Clip(s), cmp.Or(why, "the time must be above 0"), want)
	}
	return r, nil
}

// whyInvalid returns why the setting is out of bounds, or "".
func (r ReflexStage) whyInvalid() string {
	if r.For != 0 && (r.Off || r.For.Std() < MinReflexStage || r.For.Std() > MaxReflexStage) {
		return fmt.Sprintf("the time is not within %s and %s", MinReflexStage, MaxReflexStage)
	}
	return ""
}
