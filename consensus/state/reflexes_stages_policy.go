package state

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The bounds and the default for how long a new rule is watched at each step of its staged rollout.
const (
	MinReflexStage = time.Second
	MaxReflexStage = 24 * time.Hour

	defaultReflexStage = 2 * time.Minute
)

// RuleRolloutPolicy is the mesh setting for the staged rollout of new or changed self-healing rules. It says how long a rule must
// run without problems before it is enabled on more hosts. The zero value selects the default.
type RuleRolloutPolicy struct {
	Off bool            `json:"off,omitempty"` // no staged rollout: new rules take effect on all hosts at once
	For intent.Duration `json:"for,omitempty"` // duration of each stage; 0 means the default
}

// SetRuleRolloutPolicy is the command that sets how fast new self-healing rules are rolled out to the hosts. Users know the
// setting as reflex_stage. A new value also applies to rollouts in progress.
type SetRuleRolloutPolicy struct {
	ReflexStage RuleRolloutPolicy `json:"reflex_stage"`
}

// RuleRolloutPolicy returns the mesh setting reflex_stage.
func (s *State) RuleRolloutPolicy() RuleRolloutPolicy { return s.stagePolicy }

// StepDuration returns how long each stage lasts, or 0 if staging is off.
func (r RuleRolloutPolicy) StepDuration() time.Duration {
	switch {
	case r.Off:
		return 0
	case r.For == 0:
		return defaultReflexStage
	}
	return r.For.Std()
}

// String is the setting as users write it: "off", or "2m".
func (r RuleRolloutPolicy) String() string {
	if r.Off {
		return "off"
	}
	return intent.Duration(r.StepDuration()).String()
}

// ParseRuleRolloutPolicy parses "off" or "0", "on" for the default, or a duration.
func ParseRuleRolloutPolicy(s string) (RuleRolloutPolicy, error) {
	switch s {
	case "off", "0":
		return RuleRolloutPolicy{Off: true}, nil
	case "on":
		return RuleRolloutPolicy{}, nil
	}
	const want = "want off, on, or how long each stage has to be calm, such as 2m"
	var d intent.Duration
	if err := d.UnmarshalText([]byte(s)); err != nil {
		return RuleRolloutPolicy{}, fmt.Errorf("set reflex_stage to %q: %w; %s", Clip(s), err, want)
	}
	r := RuleRolloutPolicy{For: d}
	if why := r.whyInvalid(); why != "" || d == 0 {
		return RuleRolloutPolicy{}, fmt.Errorf("set reflex_stage to %q: %s; %s", Clip(s), cmp.Or(why, "the time must be above 0"), want)
	}
	return r, nil
}

// whyInvalid returns why the setting is out of bounds, or "".
func (r RuleRolloutPolicy) whyInvalid() string {
	if r.For != 0 && (r.Off || r.For.Std() < MinReflexStage || r.For.Std() > MaxReflexStage) {
		return fmt.Sprintf("the time is not within %s and %s", MinReflexStage, MaxReflexStage)
	}
	return ""
}
