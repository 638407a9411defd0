package topology

import (
	"fmt"
	"reflect"
)

// Level is the highest mesh level that this release understands. The mesh level is the feature version that all voters
// share. A release that adds a command, or a field of a command or of the state, raises Level and lists the addition in
// features.
const Level = 9

// AccessLevel is the mesh level that introduced secrets, tokens with limits, operators and key rotation.
const AccessLevel = 5

// RetentionLevel is the level from which the mesh keeps earlier values of secrets.
const RetentionLevel = 7

// LineageLevel is the level from which the state records the lineage of data.
const LineageLevel = 8

// RepairLevel is the mesh level that introduced local repairs, and reflexes that read the output of copies.
const RepairLevel = 9

// Release describes the log entries that a release understands.
type Release struct {
	Level    uint
	Features []Feature // additions since the first release; fields that none of them lists have level 0
}

// ThisRelease returns the running release.
func ThisRelease() Release { return Release{Level: Level, Features: features} }

// AboveLevelError means that a command was not proposed, because it uses a feature that some voter may not understand.
type AboveLevelError struct {
	What        string // the field or operation that needs a higher feature level
	Feature     string // the name that users know; may be empty
	Needs, Have uint   // the feature level that is required, and the one that is available
}

func (e *AboveLevelError) Error() string {
	if e.Feature != "" {
		return fmt.Sprintf("%s needs a later release than some voters of this mesh run (level %d, there is %d): upgrade the agents of all voters first (ganglion peers lists them)", e.Feature, e.Needs, e.Have)
	}
	return fmt.Sprintf("%s needs level %d of the mesh, and there is %d: upgrade the agents of all voters first (ganglion peers lists them)", e.What, e.Needs, e.Have)
}

// Fits returns an *AboveLevelError if the command sets a field that voters of the given level may not understand.
func (r Release) Fits(c Command, level uint) error {
	if c.SetLevel != nil && c.SetLevel.Level > r.Level {
		return &AboveLevelError{What: "raising the level", Needs: c.SetLevel.Level, Have: r.Level}
	}
	above := r.fieldsAboveLevel(level)
	if len(above) == 0 {
		return nil
	}
	return above.rejectUsedFeatures(reflect.ValueOf(c), level)
}

// featureByField maps "package.Type.Field" to the feature that added the field.
type featureByField map[string]Feature

// fieldsAboveLevel returns the fields that a voter of the given level does not know.
func (r Release) fieldsAboveLevel(level uint) featureByField {
	above := featureByField{}
	for _, f := range r.Features {
		if f.Level > level {
			for _, name := range f.Fields {
				above[name] = f
			}
		}
	}
	return above
}

func (above featureByField) rejectUsedFeatures(v reflect.Value, level uint) error {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return above.rejectUsedFeatures(v.Elem(), level)
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if err := above.rejectUsedFeatures(v.Index(i), level); err != nil {
				return err
			}
		}
	case reflect.Map:
		for it := v.MapRange(); it.Next(); {
			if err := above.rejectUsedFeatures(it.Value(), level); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			name := v.Type().String() + "." + v.Type().Field(i).Name
			if f, ok := above[name]; ok && !v.Field(i).IsZero() {
				return &AboveLevelError{What: name, Feature: f.Name, Needs: f.Level, Have: level}
			}
			if err := above.rejectUsedFeatures(v.Field(i), level); err != nil {
				return err
			}
		}
	}
	return nil
}

// SetLevel raises the mesh level. It is proposed once every voter understands that level.
type SetLevel struct {
	Level uint `json:"level"`
}

// Level returns the mesh level: the feature version that all voters understand. It never falls.
func (s *State) Level() uint { return s.level }
