package state

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Clip shortens a text that is stored or shown. The result is valid UTF-8.
func Clip(s string) string { return clip.Valid(clip.To(s, 500)) }

// clipReason shortens a stored reason to MaxReason bytes of valid UTF-8.
func clipReason(s string) string { return clip.Prefix(s, MaxReason) }

// Ago prints how long ago something was, in one unit.
func Ago(d time.Duration) string {
	for _, u := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, "day"}, {time.Hour, "hour"}, {time.Minute, "minute"}, {time.Second, "second"}} {
		switch n := d / u.size; {
		case n == 1:
			return "1 " + u.name + " ago"
		case n > 1:
			return fmt.Sprintf("%d %ss ago", n, u.name)
		}
	}
	return "just now"
}
