package doubling

import (
	"math"
	"testing"
	"time"
)

func TestPausesDoubleUpToTheLongest(t *testing.T) {
	var last time.Duration
	for n, want := range []time.Duration{3, 6, 12, 24, 25, 25} {
		if last = Next(last, 3, 25); last != want || Nth(n, 3, 25) != want {
			t.Errorf("pause %d: Next is %d and Nth is %d, want %d", n, last, Nth(n, 3, 25), want)
		}
	}
	if got := Nth(-1, 3, 25); got != 3 {
		t.Errorf("a negative count gives %d", got)
	}
	if Next(0, 30, 25) != 25 || Nth(0, 30, 25) != 25 {
		t.Error("a first pause exceeds the longest")
	}
}

func TestPausesDoNotOverflow(t *testing.T) {
	const longest = time.Duration(math.MaxInt64)
	for _, n := range []int{34, 63, 64, math.MaxInt} {
		if got := Nth(n, time.Second, longest); got != longest {
			t.Errorf("pause %d is %d", n, got)
		}
	}
	if got := Next(longest/2+1, time.Second, longest); got != longest {
		t.Errorf("the next pause is %d", got)
	}
}
