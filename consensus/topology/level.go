package topology

import (
	"fmt"
	"reflect"
)

// Level is the highest feature level that this release supports. A mesh's feature level says which commands and fields all
// of its voters understand. When you add a command or a stored field for a new release, increase this constant and add an
// entry to the table in level_features.go.
const Level = 9

// AccessLevel is the feature level that introduced secrets, restricted tokens, operator accounts and key rotation.
const AccessLevel = 5

// RetentionLevel is the feature level from which the mesh keeps earlier values of secrets.
const RetentionLevel = 7

// LineageLevel is the feature level from which the mesh tracks the version history of volume data.
const LineageLevel = 8

// RepairLevel is the feature level that added two self-healing features: repair commands that a host may run without a
// leader, and rules that match on an app's log output.
const RepairLevel = 9

// Release describes the log entries that a release understands.
type Release struct {
	Level    uint
	Features []Feature // everything added since the first release; unlisted fields are always allowed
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

// Fits checks that a command uses only features that exist at the given feature level. Otherwise it returns an
// *AboveLevelError, because voters on an older release could not decode the command.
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

// fieldsAboveLevel returns the fields that were introduced after the given feature level, and that older voters therefore
// cannot decode.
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

// SetLevel is the command that raises the mesh's feature level, which enables newer commands and fields. It is proposed once
// all voters run a release that supports them.
type SetLevel struct {
	Level uint `json:"level"`
}

// Level returns the mesh's feature level: the version of the log format that all voters understand. It never falls.
func (s *State) Level() uint { return s.level }
