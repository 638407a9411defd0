package api

import (
	"math"
	"reflect"
	"testing"
)

// served returns requests that took up to 0.1 s, up to 1 s, and longer. The last ones have failed.
func served(fast, slow, failed uint64) Traffic {
	all := fast + slow + failed
	return Traffic{
		App: "web", Codes: map[int]uint64{200: fast + slow, 504: failed},
		Durations: []Bucket{{0.1, fast}, {1, fast + slow}}, Timed: all, Seconds: float64(all),
	}
}

func TestTrafficCountersAreSummedAndDiffedAcrossResets(t *testing.T) {
	a, b := served(5, 2, 1), served(10, 0, 3)
	sum := Traffic{App: "web"}.Plus(a).Plus(b)
	if !reflect.DeepEqual(sum, served(15, 2, 4)) || sum.Requests() != 21 || sum.Errors() != 4 || !reflect.DeepEqual(a, served(5, 2, 1)) {
		t.Errorf("sum %+v of %+v", sum, a)
	}
	other := a
	other.Version = "other"
	for name, c := range map[string]struct{ before, now, want Traffic }{
		"the counts have grown": {a, sum, b},
		"they begin again":      {sum, a, a},
		"only one has fallen":   {a, served(10, 2, 0), served(10, 2, 0)},
		"the version is new":    {other, sum, sum},
	} {
		if got := TrafficSince([]Traffic{c.before}, []Traffic{c.now}); !reflect.DeepEqual(got, []Traffic{c.want}) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestLatencyQuantileIsInterpolatedFromBuckets(t *testing.T) {
	for q, want := range map[float64]float64{0.25: 0.05, 0.5: 0.1, 0.7: 0.55, 0.99: 1} {
		if got, ok := served(50, 40, 10).Quantile(q); !ok || math.Abs(got-want) > 1e-9 {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	if _, ok := served(0, 0, 0).Quantile(0.5); ok {
		t.Error("a quantile without requests")
	}
}
