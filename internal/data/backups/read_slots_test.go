package backups

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAStalledClientLosesItsSlotForReadingBackups(t *testing.T) {
	const chunks = 5
	for name, c := range map[string]struct {
		pause, othersAfter, wantWait time.Duration
		wantErr                      string
	}{
		"slow":               {pause: maxClientPause - time.Second, wantWait: (chunks - 1) * (maxClientPause - time.Second)},
		"paused and alone":   {pause: time.Hour, othersAfter: 10 * time.Hour},
		"paused":             {pause: time.Hour, wantWait: maxClientPause, wantErr: "repeat the command"},
		"paused long before": {pause: time.Hour, othersAfter: time.Minute, wantErr: "repeat the command"},
	} {
		synctest.Test(t, func(t *testing.T) {
			slots, result := newReadSlots(1), make(chan error)
			slots.tryAcquire()
			go func() {
				result <- slots.streamAndRelease(t.Context(), slowWriter(c.pause), func(_ context.Context, w io.Writer) (err error) {
					for i := 0; i < chunks && err == nil; i++ {
						_, err = io.WriteString(w, "data")
					}
					return err
				})
			}()

			time.Sleep(c.othersAfter)
			begun := time.Now()
			if err := slots.acquire(t.Context()); err != nil || time.Since(begun) != c.wantWait {
				t.Errorf("%s: the next request has waited %v, want %v: %v", name, time.Since(begun), c.wantWait, err)
			}
			if err := <-result; (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("%s: the read ends with %v", name, err)
			}
		})
	}
}

// slowWriter takes this long for each write.
type slowWriter time.Duration

func (w slowWriter) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(w))
	return len(p), nil
}
