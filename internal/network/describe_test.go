package network

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// A field that is added to the view must also be added to the answer, or be tagged json:"-".
func TestAnswerHasTheJSONOfTheView(t *testing.T) {
	var full names.View
	fillFields(t, reflect.ValueOf(&full).Elem())
	sparse := names.View{Services: []names.Service{{}, {Ports: []names.Port{{}, {Backends: []names.Backend{}}}}}}
	for _, view := range []names.View{full, sparse} {
		var answer api.Services
		describeView(&answer, view)
		got, _ := json.Marshal(answer)
		want, _ := json.Marshal(view)
		if !bytes.HasSuffix(got, want[1:]) {
			t.Errorf("the answer is\n%s, and should end with the fields of\n%s", got, want)
		}
	}
}

// fillFields sets each field to a value that is not zero.
func fillFields(t *testing.T, v reflect.Value) {
	t.Helper()
	addr := netip.MustParseAddr("10.0.0.1")
	for _, sample := range []any{addr, netip.PrefixFrom(addr, 24), netip.AddrPortFrom(addr, 80), "x", true, 1} {
		if s := reflect.ValueOf(sample); s.Type() == v.Type() || s.Kind() != reflect.Struct && s.Kind() == v.Kind() {
			v.Set(s.Convert(v.Type()))
			return
		}
	}
	switch {
	case v.CanUint():
		v.SetUint(1)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillFields(t, v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillFields(t, v.Index(0))
	case v.Kind() == reflect.Map:
		key, item := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fillFields(t, key)
		fillFields(t, item)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, item)
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				fillFields(t, field)
			}
		}
	default:
		t.Fatalf("no sample of %s", v.Type())
	}
}
