package hcl

import (
	"reflect"

	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
)

// decode reads the body of an HCL block into a struct. fields.Of maps the struct's fields to attributes and child blocks.
func (b *block) decode(body hcl.Body, into reflect.Value) {
	attrs, blocks := splitFields(into.Type(), keyOrders[into.Type()].listed)
	var attrKeys, blockKeys, labelled []string
	for _, f := range attrs {
		attrKeys = append(attrKeys, f.Key)
	}
	for _, f := range blocks {
		if blockKeys = append(blockKeys, f.Key); isLabelled(into.Field(f.Index)) {
			labelled = append(labelled, f.Key)
		}
	}
	b.readBody(body, attrKeys, blockKeys, labelled...)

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
	if v.Kind() == reflect.Pointer { // the pointer distinguishes a written zero from an omitted attribute
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch into := v.Addr().Interface().(type) {
	case *intent.Duration:
		if f.NonZero {
			b.decodeNonZeroDuration(f.Key, into)
		} else {
			b.decodeText(f.Key, into)
		}
	case *intent.Bytes:
		b.decodeText(f.Key, into)
	case *int:
		b.decodeInt(f.Key, into, f.NonZero)
	case *float64:
		b.decodeFloat(f.Key, into)
	case *bool:
		b.decodeBool(f.Key, into)
	case *map[string]string:
		b.decodeStringMap(f.Key, into)
	case *[]string:
		if b.decodeStrings(f.Key, into); f.Expr {
			*into = mapStrings(*into, unescape)
		}
	default: // string, or a named string type
		var text string
		if b.decodeString(f.Key, &text); f.Expr {
			text = unescape(text)
		}
		v.SetString(text)
	}
}

// decodeBlocks decodes all child blocks that belong to one field, which is a struct, or a pointer, list or map of structs.
func (b *block) decodeBlocks(f fields.Field, into reflect.Value) {
	each := func(c *block, body hcl.Body) {
		v := reflect.New(f.Block).Elem()
		c.decode(body, v)
		storeBlock(into, c.name, v)
	}
	switch {
	case into.Kind() == reflect.Map || f.Keyed:
		b.decodeBlocksByLabel(f.Key, f.Path, each)
	case into.Kind() == reflect.Slice:
		b.decodeRepeatedBlocks(f.Key, f.Path, each)
	default:
		b.decodeSingleBlock(f.Key, each)
	}
}

// storeBlock stores a decoded block in the destination field, which is a struct, a pointer, a slice or a map. In a map, the
// block's label is the key.
func storeBlock(dest reflect.Value, label string, decoded reflect.Value) {
	switch dest.Kind() {
	case reflect.Map:
		if dest.IsNil() {
			dest.Set(reflect.MakeMap(dest.Type()))
		}
		dest.SetMapIndex(reflect.ValueOf(label), decoded)
	case reflect.Slice:
		dest.Set(reflect.Append(dest, decoded))
	case reflect.Pointer:
		dest.Set(decoded.Addr())
	default:
		dest.Set(decoded)
	}
}
