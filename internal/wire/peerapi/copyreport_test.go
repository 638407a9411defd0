package peerapi

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

func TestCopyReportCarriesEveryField(t *testing.T) {
	want := filled[state.CopyObs]()
	for _, d := range []*time.Duration{&want.ReadyFor, &want.UnreadyFor, &want.Age, &want.LapsedAfter} {
		*d *= time.Millisecond
	}
	want.BestReady = time.Hour // at least ReadyFor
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
	rep := CopyReport{CopyFacts: state.CopyFacts{Ready: true}, ReadyMS: 1000, BestMS: 2000, AgeMS: 3000}
	if o := rep.Obs(5 * time.Second); o.ReadyFor != 6*time.Second || o.BestReady != 6*time.Second || o.Age != 8*time.Second {
		t.Errorf("ready: %+v", o)
	}
	rep.Ready = false
	if o := rep.Obs(5 * time.Second); o.ReadyFor != 0 || o.BestReady != 2*time.Second || o.Age != 8*time.Second {
		t.Errorf("not ready: %+v", o)
	}
}
