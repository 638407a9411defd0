package intent

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Duration is a span of time that reads and prints as "1m30s".
type Duration time.Duration

// Units for plain literals: 5 * intent.Second.
const (
	Millisecond Duration = Duration(time.Millisecond)
	Second      Duration = Duration(time.Second)
	Minute      Duration = Duration(time.Minute)
	Hour        Duration = Duration(time.Hour)
)

// Std returns d as the standard library's type.
func (d Duration) Std() time.Duration { return time.Duration(d) }

func (d Duration) String() string {
	s := time.Duration(d).String()
	if strings.HasSuffix(s, "m0s") {
		s = s[:len(s)-2]
	}
	if strings.HasSuffix(s, "h0m") {
		s = s[:len(s)-2]
	}
	return s
}

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It reads Go's durations, and also days,
// weeks, spaces and the units of systemd: "1d", "1h 30min".
func (d *Duration) UnmarshalText(text []byte) error {
	v, err := time.ParseDuration(string(text))
	if err != nil && len(text) <= syntax.MaxName {
		v, err = time.ParseDuration(durationPart().ReplaceAllStringFunc(strings.TrimSpace(string(text)), toGoDurationUnit))
	}
	if err != nil {
		return fmt.Errorf("%s is not a duration such as 500ms, 5s, 2m or 1d", syntax.Quote(string(text)))
	}
	*d = Duration(v)
	return nil
}

// ParseDuration reads a duration as Duration.UnmarshalText does.
func ParseDuration(s string) (time.Duration, error) {
	var d Duration
	err := d.UnmarshalText([]byte(s))
	return d.Std(), err
}

var durationPart = lazyregexp.New(`([0-9.]+)\s*([a-z]+)\s*`)

// toGoDurationUnit rewrites one number and its unit for time.ParseDuration. "2d" becomes "2h" repeated 24 times, so that
// time.ParseDuration does the arithmetic and detects overflow.
func toGoDurationUnit(part string) string {
	m := durationPart().FindStringSubmatch(part)
	number, unit := m[1], m[2]
	switch unit {
	case "sec", "second", "seconds":
		unit = "s"
	case "min", "minute", "minutes":
		unit = "m"
	case "hr", "hour", "hours":
		unit = "h"
	case "d", "day", "days":
		return strings.Repeat(number+"h", 24)
	case "w", "week", "weeks":
		return strings.Repeat(number+"h", 7*24)
	}
	return number + unit
}

// Bytes is a size that reads and prints as "256MiB".
type Bytes int64

// Units for plain literals: 256 * intent.MiB.
const (
	KiB Bytes = 1 << 10
	MiB Bytes = 1 << 20
	GiB Bytes = 1 << 30
)

var byteUnits = []struct {
	suffix string
	size   Bytes
}{
	{"TiB", 1 << 40}, {"GiB", GiB}, {"MiB", MiB}, {"KiB", KiB},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"B", 1},
	// The following units are parsed but never printed. A single letter is a binary unit, as in systemd and Docker.
	{"Ti", 1 << 40}, {"Gi", GiB}, {"Mi", MiB}, {"Ki", KiB},
	{"T", 1 << 40}, {"G", GiB}, {"M", MiB}, {"K", KiB},
}

func (b Bytes) String() string {
	for _, u := range byteUnits {
		if b != 0 && b%u.size == 0 {
			return strconv.FormatInt(int64(b/u.size), 10) + u.suffix
		}
	}
	return "0B"
}

// MarshalText implements encoding.TextMarshaler.
func (b Bytes) MarshalText() ([]byte, error) { return []byte(b.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. A bare number is in bytes. The case of
// a unit does not matter.
func (b *Bytes) UnmarshalText(text []byte) error {
	s, unit := strings.TrimSpace(string(text)), Bytes(1)
	for _, u := range byteUnits {
		if n := len(s) - len(u.suffix); n >= 0 && strings.EqualFold(s[n:], u.suffix) {
			s, unit = s[:n], u.size
			break
		}
	}
	s = strings.TrimSpace(s)

	// Whole numbers stay exact, so that the output of String parses to the same value.
	if n, err := strconv.ParseInt(s, 10, 64); err == nil && n >= 0 && n < (1<<62)/int64(unit) {
		*b = Bytes(n) * unit
		return nil
	}

	v, err := strconv.ParseFloat(s, 64)
	if err != nil || !(v >= 0 && v*float64(unit) < 1<<62) { // also refuses NaN
		return fmt.Errorf("%s is not a size such as 512KiB, 256MiB or 2GB", syntax.Quote(string(text)))
	}
	*b = Bytes(v * float64(unit))
	return nil
}
