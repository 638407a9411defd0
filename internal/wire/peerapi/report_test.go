package peerapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"hash/crc32"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

// The files in testdata hold the JSON that release 0.6 reads, and the later keys that it ignores.
func TestReportsKeepTheJSONOfTheLastRelease(t *testing.T) {
	full := filled[Report]()
	bare := Report{Copies: make([]CopyReport, 1), Transfers: make([]TransferReport, 1)}
	checkJSON(t, "report-full", full)
	checkJSON(t, "report-bare", bare)
	checkJSON(t, "changes-full", filled[ReportChanges]())
	checkJSON(t, "changes-since-bare", full.ChangesSince(bare, time.Second))
	checkJSON(t, "changes-none", full.ChangesSince(full, 0))
}

// sentOnlyOnRequest holds the keys that release 0.6 lacks. A host sends one only if the leader asks for it, which a leader of 0.6 cannot.
var sentOnlyOnRequest = map[string]bool{
	"compared":     true, // asked for by names.MonitoredRollout.Compares
	"old_requests": true, // likewise
	"sources":      true, // asked for by names.Table.Members
}

// noLongerSent matches the optional keys of release 0.6 that this release ignores.
var noLongerSent = regexp.MustCompile(`,\s*"public": ?"[^"]*"`)

// checkJSON checks that value encodes to the named file, in any order of keys, and that the file decodes to value.
func checkJSON[T any](t *testing.T, name string, value T) {
	t.Helper()
	sent, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	golden, err := os.ReadFile("testdata/" + name + ".json")
	if err != nil {
		t.Fatal(err)
	}
	golden = noLongerSent.ReplaceAll(golden, nil)

	if !reflect.DeepEqual(decode[any](t, sent), decode[any](t, golden)) {
		t.Errorf("%s is sent as\n%s", name, sent)
	}
	if read := decode[T](t, golden); !reflect.DeepEqual(read, value) {
		t.Errorf("%s is read as\n%+v, want\n%+v", name, read, value)
	}
}

func decode[T any](t *testing.T, data []byte) (v T) {
	t.Helper()
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&v); err != nil {
		t.Fatal(err)
	}
	return v
}

// filled returns a T in which every exported field is set, and each slice and map has one element. The value of a field
// follows from its JSON key, so that it stays the same when fields move.
func filled[T any]() (v T) {
	fill(reflect.ValueOf(&v).Elem(), "")
	return v
}

func fill(v reflect.Value, key string) {
	n := int64(crc32.ChecksumIEEE([]byte(key))%100) + 1
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(n, 0).UTC()))
	case v.Type() == reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{192, 0, 2, byte(n)})))
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(n)
	case v.CanUint():
		v.SetUint(uint64(n))
	case v.CanFloat():
		v.SetFloat(float64(n))
	case kind == reflect.String:
		v.SetString(strings.ToLower(key))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), key)
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), key)
	case kind == reflect.Map:
		k, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(k, key)
		fill(elem, key)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(k, elem)
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); field.IsExported() && !sentOnlyOnRequest[name] {
				fill(value, cmp.Or(name, field.Name))
			}
		}
	default:
		panic("add a case for " + v.Type().String())
	}
}
