package state

import (
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Clip shortens a text that is stored or shown. The result is valid UTF-8.
func Clip(s string) string { return clip.Valid(clip.To(s, 500)) }

// clipReason shortens a stored reason to MaxReason bytes of valid UTF-8.
func clipReason(s string) string { return clip.Prefix(s, MaxReason) }

// DataSize formats a number of bytes in decimal units, as in "1.5 GB".
func DataSize(n int64) string {
	for _, u := range []struct {
		size float64
		name string
	}{{1e12, "TB"}, {1e9, "GB"}, {1e6, "MB"}, {1e3, "kB"}} {
		if v := float64(n) / u.size; v >= 10 {
			return fmt.Sprintf("%.0f %s", v, u.name)
		} else if v >= 1 {
			return strings.TrimSuffix(fmt.Sprintf("%.1f", v), ".0") + " " + u.name
		}
	}
	return fmt.Sprintf("%d bytes", n)
}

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
