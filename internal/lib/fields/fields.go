// Package fields parses the struct tags that describe the fields of declarations.
//
// By default, a field's key in HCL is its JSON name. The tag hcl:"KEY,OPTION,…" sets another key, and these options:
//
//	label    the field is the label of its block
//	derived  it has no key: apply or another attribute sets it
//	nonzero  a written zero is refused, because it would mean the default
//	expr     it holds expressions, which have no placeholders
//	keyed    the labels of this list of blocks are unique, and name its elements in messages
//	image    only an app with an image may set it
package fields

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// Field describes one field of a struct.
type Field struct {
	Index int
	Key   string // the name in an HCL file
	Path  string // the field's name in JSON, and in the field paths of validation errors
	// Block is the struct type of the block or blocks that the field holds. It is nil for an attribute.
	Block reflect.Type

	Label, Derived, NonZero, Expr, Keyed, Image bool
}

var fieldsByType sync.Map // cache from reflect.Type to []Field

// Of returns the fields of a struct in their order. The caller must not change them.
func Of(t reflect.Type) []Field {
	if list, ok := fieldsByType.Load(t); ok {
		return list.([]Field)
	}
	list := make([]Field, t.NumField())
	for i := range list {
		list[i] = parseField(t.Field(i))
	}
	fieldsByType.Store(t, list)
	return list
}

func parseField(sf reflect.StructField) Field {
	path, _, _ := strings.Cut(sf.Tag.Get("json"), ",")
	tag := strings.Split(sf.Tag.Get("hcl"), ",")
	has := func(option string) bool { return slices.Contains(tag[1:], option) }
	f := Field{
		Index: sf.Index[0], Key: cmp.Or(tag[0], path), Path: path,
		Label: has("label"), Derived: has("derived"), NonZero: has("nonzero"), Expr: has("expr"), Keyed: has("keyed"), Image: has("image"),
	}
	t := sf.Type
	if k := t.Kind(); k == reflect.Pointer || k == reflect.Slice || k == reflect.Map {
		t = t.Elem()
	}
	if t.Kind() == reflect.Struct {
		f.Block = t
	}
	return f
}

// IsSet reports whether a field of v has a value: it is neither zero nor empty.
func (f Field) IsSet(v reflect.Value) bool {
	v = v.Field(f.Index)
	if k := v.Kind(); k == reflect.Slice || k == reflect.Map {
		return v.Len() > 0
	}
	return !v.IsZero()
}
