package api

import (
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// ReflexValue is the value of a rule's variable: a bool, an int, a float, a string, or unknown. The zero value is unknown.
type ReflexValue struct{ exprValue }

type exprValue = hidden.Field[expr.Value]

// Known reports whether the variable has a value.
func (v ReflexValue) Known() bool { return hidden.In(&v).Known() }

// AsBool returns the value of a bool variable.
func (v ReflexValue) AsBool() bool { return hidden.In(&v).AsBool() }

// AsInt returns the value of an int variable.
func (v ReflexValue) AsInt() int64 { return hidden.In(&v).AsInt() }

// AsFloat returns the value of a float variable.
func (v ReflexValue) AsFloat() float64 { return hidden.In(&v).AsFloat() }

// AsString returns the value of a string variable.
func (v ReflexValue) AsString() string { return hidden.In(&v).AsString() }

// String formats a value of any type for people.
func (v ReflexValue) String() string { return hidden.In(&v).String() }

// MarshalJSON implements json.Marshaler. An unknown value is null.
func (v ReflexValue) MarshalJSON() ([]byte, error) { return hidden.In(&v).MarshalJSON() }

// UnmarshalJSON implements json.Unmarshaler.
func (v *ReflexValue) UnmarshalJSON(b []byte) error { return hidden.In(v).UnmarshalJSON(b) }
