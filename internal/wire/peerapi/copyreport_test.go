package peerapi

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// fullObs returns a status in which every field has a distinct value other than zero.
func fullObs(t *testing.T) (o state.CopyObs) {
	t.Helper()
	v := reflect.ValueOf(&o).Elem()
	for i := range v.NumField() {
		n := int64(i+1) * int64(time.Millisecond)
		switch f := v.Field(i); {
		case f.CanInt():
			f.SetInt(n)
		case f.CanUint():
			f.SetUint(uint64(n))
		case f.Kind() == reflect.String:
			f.SetString(v.Type().Field(i).Name)
		case f.Kind() == reflect.Bool:
			f.SetBool(true)
		case f.Type() == reflect.TypeFor[time.Time]():
			f.Set(reflect.ValueOf(time.Unix(n, 0).UTC()))
		case f.Type() == reflect.TypeFor[netip.Addr]():
			f.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{10, 198, 0, byte(i)})))
		default:
			t.Fatalf("add a case for fields of type %s", f.Type())
		}
	}
	o.BestReady = time.Hour // at least ReadyFor
	return o
}

func TestCopyReportCarriesEveryField(t *testing.T) {
	want := fullObs(t)
	wire, err := json.Marshal(NewCopyReport("web/1", want))
	if err != nil {
		t.Fatal(err)
	}
	var rep CopyReport
	if err := json.Unmarshal(wire, &rep); err != nil {
		t.Fatal(err)
	}
	v := reflect.ValueOf(rep)
	for i := range v.NumField() {
		if v.Field(i).IsZero() {
			t.Errorf("NewCopyReport does not set %s", v.Type().Field(i).Name)
		}
	}
	got := rep.Obs(0)
	got.UnreadyFor = time.Duration(rep.UnreadyMS) * time.Millisecond // left to the leader
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the round trip changed the status:\ngot  %+v\nwant %+v", got, want)
	}
}

func TestDurationsInACopyReportGrowWithItsAge(t *testing.T) {
	rep := CopyReport{Ready: true, ReadyMS: 1000, BestMS: 2000, AgeMS: 3000}
	if o := rep.Obs(5 * time.Second); o.ReadyFor != 6*time.Second || o.BestReady != 6*time.Second || o.Age != 8*time.Second {
		t.Errorf("ready: %+v", o)
	}
	rep.Ready = false
	if o := rep.Obs(5 * time.Second); o.ReadyFor != 0 || o.BestReady != 2*time.Second || o.Age != 8*time.Second {
		t.Errorf("not ready: %+v", o)
	}
}
