package intent

import "testing"

func TestUnitsAcceptCommonSpellings(t *testing.T) {
	for text, want := range map[string]Bytes{
		"512M": 512 * MiB, "512m": 512 * MiB, "512Mi": 512 * MiB, "1.5 G": 1536 * MiB, "4k": 4 * KiB, "512mib": 512 * MiB,
		"512KB": 512e3, "512mb": 512e6, "512MB": 512e6, "M": 0, "1MM": 0, "1,5G": 0, "-1G": 0,
	} {
		var got Bytes
		if err := got.UnmarshalText([]byte(text)); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for text, want := range map[string]Duration{
		"1d": 24 * Hour, "1.5d": 36 * Hour, "2d12h": 60 * Hour, "1w": 168 * Hour, "5 s": 5 * Second, "1h 30min": 90 * Minute, "2 days": 48 * Hour,
		"5": 0, "1 2s": 0, "1M": 0, "1 month": 0, "d": 0, "999999d": 0,
	} {
		var got Duration
		if err := got.UnmarshalText([]byte(text)); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

// FuzzUnits: a value that was read prints as a text that reads as the same value.
func FuzzUnits(f *testing.F) {
	f.Add("1d 2 min")
	f.Add("1.5 gi")
	f.Fuzz(func(t *testing.T, text string) {
		var d, d2 Duration
		if d.UnmarshalText([]byte(text)) == nil && (d2.UnmarshalText([]byte(d.String())) != nil || d != d2) {
			t.Errorf("%q: %v, then %v", text, d, d2)
		}
		var b, b2 Bytes
		if b.UnmarshalText([]byte(text)) == nil && (b2.UnmarshalText([]byte(b.String())) != nil || b != b2) {
			t.Errorf("%q: %v, then %v", text, b, b2)
		}
	})
}
