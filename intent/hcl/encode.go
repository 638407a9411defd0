package hcl

import (
	"reflect"
	"slices"
	"strings"

	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
)

// encode writes the fields of a struct as HCL. It is the inverse of block.decode.
func (bw blockWriter) encode(v reflect.Value) {
	attrs, blocks := splitFields(v.Type(), keyOrders[v.Type()].printed)
	for _, f := range attrs {
		if h := hooks[hookKey{v.Type(), f.Key}]; h.write != nil {
			h.write(bw, v)
		} else {
			bw.encodeAttribute(f, v.Field(f.Index))
		}
	}
	for _, f := range blocks {
		bw.encodeBlocks(f, v.Field(f.Index))
	}
}

func (bw blockWriter) encodeAttribute(f fields.Field, v reflect.Value) {
	switch value := v.Interface().(type) {
	case intent.Duration:
		bw.writeDuration(f.Key, value)
	case intent.Bytes:
		bw.writeSize(f.Key, value)
	case int:
		bw.writeInt(f.Key, value)
	case *int:
		if value != nil {
			bw.body.SetAttributeValue(f.Key, cty.NumberIntVal(int64(*value)))
		}
	case float64:
		bw.writeFloat(f.Key, value)
	case bool:
		bw.writeFlag(f.Key, value)
	case *bool:
		if value != nil {
			bw.body.SetAttributeValue(f.Key, cty.BoolVal(*value))
		}
	case map[string]string:
		bw.writeObject(f.Key, value)
	case []string:
		if f.Expr {
			value = mapStrings(value, intent.Literal)
		}
		bw.writeList(f.Key, value)
	default: // string, or a named string type
		if f.Expr {
			bw.writeString(f.Key, intent.Literal(v.String()))
		} else {
			bw.writeString(f.Key, v.String())
		}
	}
}

func (bw blockWriter) encodeBlocks(f fields.Field, v reflect.Value) {
	switch v.Kind() {
	case reflect.Map:
		for _, key := range slices.SortedFunc(v.Seq(), func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) }) {
			bw.writeLabelledBlock(f.Key, key.String(), func(s blockWriter) { s.encode(v.MapIndex(key)) })
		}
	case reflect.Slice:
		for _, one := range v.Seq2() {
			bw.writeLabelledBlock(f.Key, labelOf(one).String(), func(s blockWriter) { s.encode(one) })
		}
	case reflect.Pointer:
		if !v.IsNil() { // an empty block is written too
			blockWriter{body: bw.body.AppendNewBlock(f.Key, nil).Body()}.encode(v.Elem())
		}
	default:
		bw.writeBlock(f.Key, func(s blockWriter) { s.encode(v) })
	}
}
