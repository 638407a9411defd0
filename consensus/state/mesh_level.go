package state

import (
	"fmt"
	"reflect"
)

// Level is the highest mesh level that this release supports. A mesh level says which commands and fields all
// of its voters understand. When you add a command or a stored field for a new release, increase this constant and add an
// entry to the table in level_features.go.
const Level = 11

// AccessLevel is the mesh level that introduced secrets, restricted tokens, operator accounts and key rotation.
const AccessLevel = 5

// RetentionLevel is the level from which the mesh keeps earlier values of secrets.
const RetentionLevel = 7

// LineageLevel is the level from which the mesh tracks the version history of volume data.
const LineageLevel = 8

// RepairLevel is the mesh level that added two self-healing features: repair commands that a host may run without a
// leader, and rules that match on an app's log output.
const RepairLevel = 9

// BatchLevel is the mesh level from which one log entry can hold several commands, which apply all or not at all.
const BatchLevel = 10

// WriterLevel is the mesh level from which the mesh stores which copies write data outside of their own volumes.
const WriterLevel = 11

// SupportedFeatures describes the log entries that a release understands.
type SupportedFeatures struct {
	Level    uint
	Features []Feature // everything added since the first release; unlisted fields are always allowed
}

// ThisRelease returns the running release.
func ThisRelease() SupportedFeatures { return SupportedFeatures{Level: Level, Features: features} }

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
	tooNew := s.fieldsAddedAfter(meshLevel)
	if len(tooNew) == 0 {
		return nil
	}
	return tooNew.rejectUsedFeatures(reflect.ValueOf(c), meshLevel)
}

// featureByField maps "package.Type.Field" to the feature that added the field.
type featureByField map[string]Feature

// fieldsAddedAfter returns the fields that were introduced after the given mesh level, and that older voters therefore
// cannot decode.
func (s SupportedFeatures) fieldsAddedAfter(meshLevel uint) featureByField {
	tooNew := featureByField{}
	for _, f := range s.Features {
		if f.Level > meshLevel {
			for _, name := range f.Fields {
				tooNew[name] = f
			}
		}
	}
	return tooNew
}

func (bf featureByField) rejectUsedFeatures(v reflect.Value, meshLevel uint) error {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return bf.rejectUsedFeatures(v.Elem(), meshLevel)
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if err := bf.rejectUsedFeatures(v.Index(i), meshLevel); err != nil {
				return err
			}
		}
	case reflect.Map:
		for it := v.MapRange(); it.Next(); {
			if err := bf.rejectUsedFeatures(it.Value(), meshLevel); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			name := v.Type().String() + "." + v.Type().Field(i).Name
			if f, ok := bf[name]; ok && !v.Field(i).IsZero() {
				return &FeatureTooNewError{What: name, Feature: f.Name, Needs: f.Level, Have: meshLevel}
			}
			if err := bf.rejectUsedFeatures(v.Field(i), meshLevel); err != nil {
				return err
			}
		}
	}
	return nil
}

// RaiseFeatureLevel is the command that raises the mesh level, which enables newer commands and fields. It is proposed once
// all voters run a release that supports them.
type RaiseFeatureLevel struct {
	Level uint `json:"level"`
}

// FeatureLevel returns the mesh level: the version of the log format that all voters understand. It never falls.
func (s *State) FeatureLevel() uint { return s.level }
