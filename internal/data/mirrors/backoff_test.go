//go:build linux

package mirrors

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
)

func TestBackoffAfterFailedMirrorSyncs(t *testing.T) {
	for _, c := range []struct {
		err         error
		took, every time.Duration
		want        string
	}{
		{&transfer.PauseError{}, 0, time.Hour, "[1m0s 2m0s 4m0s 8m0s 16m0s 32m0s 1h0m0s 1h0m0s]"},
		{&transfer.PauseError{}, 3 * time.Second, 10 * time.Second, "[7s 7s 7s 7s 7s 7s 7s 7s]"},
		{&transfer.FreeSpaceError{}, 5 * time.Minute, time.Minute, "[5m0s 5m0s 5m0s 5m0s 5m0s 5m0s 5m0s 5m0s]"},
		{&transfer.EmptiedError{}, 0, time.Hour, "[1m0s 1m0s 1m0s 1m0s 1m0s 1m0s 1m0s 1m0s]"},
		{transfer.ErrOnSourceHost, 0, time.Hour, "[1s 2s 4s 8s 16s 32s 1m4s 2m8s]"},
		{errors.New("no route"), 0, time.Hour, "[1s 2s 4s 8s 16s 32s 1m0s 1m0s]"},
	} {
		var b backoff
		for range 2 {
			var rests []time.Duration
			for range 8 {
				rests = append(rests, b.nextWait(c.err, false, c.took, c.every))
			}
			if got := fmt.Sprint(rests); got != c.want {
				t.Errorf("%T, every %v: %s, want %s", c.err, c.every, got, c.want)
			}
			b.nextWait(nil, false, c.took, c.every)
		}
	}
}

func TestSlowFirstSyncDoesNotDelayTheSecond(t *testing.T) {
	const took, every = 100 * time.Second, 10 * time.Second
	var b backoff
	if rest := b.nextWait(nil, true, took, every); rest > every {
		t.Errorf("the second round comes after %v", rest)
	}
	for _, want := range []time.Duration{time.Second, took} {
		if rest := b.nextWait(&transfer.PauseError{}, true, took, every); rest != want {
			t.Errorf("without a mirror, a failure is followed by a rest of %v, want %v", rest, want)
		}
	}
}
