package state

import (
	"fmt"
	"reflect"
)

// Level is the highest mesh level that this release supports. A mesh level says which commands and fields all
// of its voters understand. When you add a command or a stored field for a new release, increase this constant and add an
// entry to the table in level_features.go.
const Level = 11

// MinLevel is the floor: the level of the oldest release that works with this one. The leader raises a mesh to the floor
// before it plans, and places nothing on a host below it. So only the state machine, which replays old logs, tests for a
// level up to the floor.
const MinLevel = 10

// MinRelease is the release whose level is MinLevel.
const MinRelease = "0.6"

// The levels up to the floor at which the result of a command has changed.
const (
	ServiceLevel   = 2  // service addresses
	AccessLevel    = 5  // secrets, restricted tokens, operator accounts and key rotation
	RetentionLevel = 7  // earlier values of secrets are kept
	LineageLevel   = 8  // the version history of volume data
	RepairLevel    = 9  // repairs without a leader, and rules on an app's output
	BatchLevel     = 10 // several commands in one log entry
)

// WriterLevel is the mesh level from which the mesh stores which copies write data outside of their own volumes.
const WriterLevel = 11

// SupportedFeatures describes the log entries that a release understands.
type SupportedFeatures struct {
	Level    uint
	Floor    uint      // the lowest level at which the release changes a mesh
	Features []Feature // everything added above the floor; unlisted fields are always allowed
}

// ThisRelease returns the running release.
func ThisRelease() SupportedFeatures {
	return SupportedFeatures{Level: Level, Floor: MinLevel, Features: features}
}

// FeatureTooNewError means that a command was not proposed, because it uses a feature that some voter may not understand.
type FeatureTooNewError struct {
	What        string // the field or operation that needs a higher mesh level
	Feature     string // the name that users know; may be empty
	Needs, Have uint   // the mesh level that is required, and the one that is available
}

func (e *FeatureTooNewError) Error() string {
	if e.Feature != "" {
		return fmt.Sprintf("%s needs a later release than some voters of this mesh run (level %d, there is %d): "+
			"upgrade the agents of all voters first (ganglion peers lists them)", e.Feature, e.Needs, e.Have)
	}
	return fmt.Sprintf("%s needs level %d of the mesh, and there is %d: upgrade the agents of all voters first (ganglion peers lists them)",
		e.What, e.Needs, e.Have)
}

// CheckCommand checks that a command uses only features that exist at the given mesh level. Otherwise it returns an
// *FeatureTooNewError, because voters on an older release could not decode the command.
func (s SupportedFeatures) CheckCommand(c Command, meshLevel uint) error {
	if c.SetLevel != nil && c.SetLevel.Level > s.Level {
		return &FeatureTooNewError{What: "raising the level", Needs: c.SetLevel.Level, Have: s.Level}
	}
	if f, what, used := indexFeatures(s.Features, func(f Feature) bool { return f.Level > meshLevel }).firstUsedBy(c); used {
		return &FeatureTooNewError{What: what, Feature: f.Name, Needs: f.Level, Have: meshLevel}
	}
	return nil
}

// AllowedBelowFloor reports whether the leader may propose c while a voter keeps the mesh below the floor. Every release
// decodes these commands. They keep singletons running and events flowing, and let a user remove that voter.
func (c Command) AllowedBelowFloor() bool {
	return c.SetLevel != nil || c.Heartbeat != nil || c.RenewLeases != nil || c.Told != nil || c.RemoveHost != nil
}

// featureIndex finds the uses of some features in a value.
type featureIndex struct {
	byField map[string]Feature // by "package.Type.Field"
	forms   []Feature
}

func indexFeatures(list []Feature, include func(Feature) bool) (x featureIndex) {
	x.byField = map[string]Feature{}
	for _, f := range list {
		if !include(f) {
			continue
		}
		for _, name := range f.Fields {
			x.byField[name] = f
		}
		if f.form != nil {
			x.forms = append(x.forms, f)
		}
	}
	return x
}

// firstUsedBy returns a feature that the value uses at any depth, and the name of the field or type that uses it.
func (x featureIndex) firstUsedBy(value any) (f Feature, what string, used bool) {
	if len(x.byField)+len(x.forms) == 0 {
		return f, "", false
	}
	return x.search(reflect.ValueOf(value))
}

func (x featureIndex) search(v reflect.Value) (f Feature, what string, used bool) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return x.search(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		for i := 0; !used && i < v.Len(); i++ {
			f, what, used = x.search(v.Index(i))
		}
	case reflect.Map:
		for it := v.MapRange(); !used && it.Next(); {
			f, what, used = x.search(it.Value())
		}
	case reflect.Struct:
		for _, f := range x.forms {
			if f.form(v) {
				return f, v.Type().String(), true
			}
		}
		for i := 0; !used && i < v.NumField(); i++ {
			name := v.Type().String() + "." + v.Type().Field(i).Name
			if f, ok := x.byField[name]; ok && !v.Field(i).IsZero() {
				return f, name, true
			}
			f, what, used = x.search(v.Field(i))
		}
	}
	return f, what, used
}

// RaiseFeatureLevel is the command that raises the mesh level, which enables newer commands and fields. It is proposed once
// all voters run a release that supports them.
type RaiseFeatureLevel struct {
	Level uint `json:"level"`
}

// FeatureLevel returns the mesh level: the version of the log format that all voters understand. It never falls.
func (s *State) FeatureLevel() uint { return s.level }

// RaisedToFloor returns the state as a leader of this release would plan on it.
func (s *State) RaisedToFloor() *State {
	if s.level >= MinLevel {
		return s
	}
	raised, _ := s.Apply(s.revision+1, Command{SetLevel: &RaiseFeatureLevel{Level: MinLevel}})
	return raised
}
