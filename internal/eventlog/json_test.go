package eventlog

import (
	"encoding/json"
	"math"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
)

// CloudEvents integers end at 2^31-1. Both encoders write larger values as strings, which
// decode without loss.
func TestLargeIntegersAreEncodedAsStrings(t *testing.T) {
	for _, n := range []uint64{0, 1, math.MaxInt32, math.MaxInt32 + 1, math.MaxUint64} {
		e := events.Event{SpecVersion: events.SpecVersion, ID: "01A", Time: time.Unix(1, 0).UTC(), DataContentType: "application/json",
			Revision: n, Seq: n, Dropped: min(n, math.MaxInt32), Data: json.RawMessage("{}")}
		marshalled, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range [][]byte{marshalled, appendJSON(&e, nil)} {
			var attributes map[string]any
			if err := json.Unmarshal(text, &attributes); err != nil {
				t.Fatal(err)
			}
			for name, v := range attributes {
				if v, is := v.(float64); is && v > math.MaxInt32 {
					t.Errorf("%s is %v: %s", name, v, text)
				}
			}
			if _, has := attributes["seq"]; has != (n <= math.MaxInt32) {
				t.Errorf("seq %d: %s", n, text)
			}
			got, err := events.Parse(text)
			if err != nil || got.Revision != n || got.Seq != n || got.Dropped != e.Dropped {
				t.Errorf("%s comes back as %+v, %v", text, got, err)
			}
		}
	}
	first := `{"specversion":"1.0","id":"01A","revision":4294967296,"seq":7,"data":{}}` // as the first release recorded it
	if e, err := events.Parse([]byte(first)); err != nil || e.Revision != 1<<32 || e.Seq != 7 {
		t.Errorf("%+v, %v", e, err)
	}
	if _, err := events.Parse([]byte(`{"specversion":"1.0","fullseq":"many"}`)); err == nil {
		t.Error("a number that is none is accepted")
	}
}
