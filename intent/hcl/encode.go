package hcl

import (
	"reflect"
	"slices"
	"strings"

	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/fields"
)

// encode writes the fields of a struct, as decode reads them.
func (s section) encode(v reflect.Value) {
	attrs, blocks := layout(v.Type(), orders[v.Type()].printed)
	for _, f := range attrs {
		if h := hooks[hookKey{v.Type(), f.Key}]; h.write != nil {
			h.write(s, v)
		} else {
			s.encodeAttribute(f, v.Field(f.Index))
		}
	}
	for _, f := range blocks {
		s.encodeBlocks(f, v.Field(f.Index))
	}
}

func (s section) encodeAttribute(f fields.Field, v reflect.Value) {
	switch value := v.Interface().(type) {
	case intent.Duration:
		s.span(f.Key, value)
	case intent.Bytes:
		s.size(f.Key, value)
	case int:
		s.whole(f.Key, value)
	case *int:
		if value != nil {
			s.body.SetAttributeValue(f.Key, cty.NumberIntVal(int64(*value)))
		}
	case float64:
		s.float(f.Key, value)
	case bool:
		s.flag(f.Key, value)
	case *bool:
		if value != nil {
			s.body.SetAttributeValue(f.Key, cty.BoolVal(*value))
		}
	case map[string]string:
		s.object(f.Key, value)
	case []string:
		if f.Expr {
			value = each(value, intent.Literal)
		}
		s.list(f.Key, value)
	default: // a kind of string
		if f.Expr {
			s.text(f.Key, intent.Literal(v.String()))
		} else {
			s.text(f.Key, v.String())
		}
	}
}

func (s section) encodeBlocks(f fields.Field, v reflect.Value) {
	switch v.Kind() {
	case reflect.Map:
		for _, key := range slices.SortedFunc(v.Seq(), func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) }) {
			s.labelled(f.Key, key.String(), func(s section) { s.encode(v.MapIndex(key)) })
		}
	case reflect.Slice:
		for _, one := range v.Seq2() {
			s.labelled(f.Key, labelOf(one).String(), func(s section) { s.encode(one) })
		}
	case reflect.Pointer:
		if !v.IsNil() { // also if it is empty
			s.separate()
			section{body: s.body.AppendNewBlock(f.Key, nil).Body()}.encode(v.Elem())
		}
	default:
		s.block(f.Key, func(s section) { s.encode(v) })
	}
}
