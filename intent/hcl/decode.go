package hcl

import (
	"reflect"

	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/fields"
)

// decode reads the body of b into a struct, as package fields describes it.
func (b *block) decode(body hcl.Body, into reflect.Value) {
	attrs, blocks := layout(into.Type(), orders[into.Type()].listed)
	var attrKeys, blockKeys, labelled []string
	for _, f := range attrs {
		attrKeys = append(attrKeys, f.Key)
	}
	for _, f := range blocks {
		if blockKeys = append(blockKeys, f.Key); isLabelled(into.Field(f.Index)) {
			labelled = append(labelled, f.Key)
		}
	}
	b.read(body, attrKeys, blockKeys, labelled...)
	if label := labelOf(into); label.IsValid() {
		label.SetString(b.name)
	}
	for _, f := range attrs {
		if h := hooks[hookKey{into.Type(), f.Key}]; b.attrs[f.Key] != nil && h.read != nil {
			h.read(b, into)
		} else if b.attrs[f.Key] != nil {
			b.decodeAttribute(f, into.Field(f.Index))
		}
	}
	for _, f := range blocks {
		b.decodeBlocks(f, into.Field(f.Index))
	}
}

func (b *block) decodeAttribute(f fields.Field, v reflect.Value) {
	if v.Kind() == reflect.Pointer { // a written zero differs from none
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch into := v.Addr().Interface().(type) {
	case *intent.Duration:
		if f.NonZero {
			b.span(f.Key, into)
		} else {
			b.parsed(f.Key, into)
		}
	case *intent.Bytes:
		b.parsed(f.Key, into)
	case *int:
		b.whole(f.Key, into, f.NonZero)
	case *float64:
		b.float(f.Key, into)
	case *bool:
		b.boolean(f.Key, into)
	case *map[string]string:
		b.stringMap(f.Key, into)
	case *[]string:
		if b.strings(f.Key, into); f.Expr {
			*into = each(*into, unescape)
		}
	default: // a kind of string
		var text string
		if b.str(f.Key, &text); f.Expr {
			text = unescape(text)
		}
		v.SetString(text)
	}
}

// decodeBlocks reads all blocks of a field: a struct, or a pointer to, a list or a map of them.
func (b *block) decodeBlocks(f fields.Field, into reflect.Value) {
	each := func(c *block, body hcl.Body) {
		v := reflect.New(f.Block).Elem()
		c.decode(body, v)
		store(into, c.name, v)
	}
	switch {
	case into.Kind() == reflect.Map || f.Keyed:
		b.keyed(f.Key, f.Path, each)
	case into.Kind() == reflect.Slice:
		b.listed(f.Key, f.Path, each)
	default:
		b.one(f.Key, each)
	}
}

// store adds the struct of a block to the field that holds it.
func store(into reflect.Value, label string, v reflect.Value) {
	switch into.Kind() {
	case reflect.Map:
		if into.IsNil() {
			into.Set(reflect.MakeMap(into.Type()))
		}
		into.SetMapIndex(reflect.ValueOf(label), v)
	case reflect.Slice:
		into.Set(reflect.Append(into, v))
	case reflect.Pointer:
		into.Set(v.Addr())
	default:
		into.Set(v)
	}
}
