package cli

import (
	"cmp"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestRangesOfTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin") // its clocks go forward on 2027-03-28
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ now, since, until, want string }{
		{"03-02 15:00", "14:05", "14:10", "03-02 14:05:00 to 03-02 14:10:00"},
		{"03-02 14:07", "14:05:30", "14:10", "03-02 14:05:30 to 03-02 14:10:00"},
		{"03-02 09:00", "14:05", "14:10", "03-01 14:05:00 to 03-01 14:10:00"},
		{"03-02 09:00", "23:50", "0:10", "03-01 23:50:00 to 03-02 00:10:00"},
		{"03-02 23:55", "23:50", "00:10", "03-02 23:50:00 to 03-03 00:10:00"},
		{"03-02 00:05", "23:50", "00:10", "03-01 23:50:00 to 03-02 00:10:00"},
		{"03-02 09:00", "", "14:10", "- to 03-01 14:10:00"},
		{"03-02 09:00", "9:00", "", "03-02 09:00:00 to -"},
		{"03-02 09:00", "0", "0", "- to -"},
		{"03-05 09:00", "3d", "8:00", "03-02 09:00:00 to 03-05 08:00:00"},
		{"03-02 14:07", "10m", "14:10", "03-02 13:57:00 to 03-02 14:10:00"},
		{"03-02 14:07", "2h", "1h", "03-02 12:07:00 to 03-02 13:07:00"},
		{"03-05 09:00", "2027-03-01 14:05", "14:10", "03-01 14:05:00 to 03-01 14:10:00"},
		{"03-05 09:00", "14:05", "2027-03-01T14:10", "03-01 14:05:00 to 03-01 14:10:00"},
		{"03-05 09:00", "2027-03-01", "2027-03-01T14:10:00Z", "03-01 00:00:00 to 03-01 15:10:00"},
		{"03-05 09:00", "2027-03-01 14:05:30.250", "", "03-01 14:05:30.25 to -"}, // as --time prints it
		{"03-28 09:00", "14:05", "04:00", "03-27 14:05:00 to 03-28 04:00:00"},
		{"03-02 15:00", "14:05", "14:05", "--until 14:05 is not after --since 14:05"},
		{"03-02 15:00", "1h", "2h", "--until 2h is not after --since 1h"},
		{"03-02 15:00", "2027-03-03", "", "--since 2027-03-03 is in the future"},
		{"03-02 15:00", "24:00", "", "want a duration"},
		{"03-02 15:00", "", "0001-01-01", "want a duration"},
	} {
		now, err := time.ParseInLocation("2006-01-02 15:04", "2027-"+tc.now, berlin)
		if err != nil {
			t.Fatal(err)
		}
		var since, until moment
		parseErr := cmp.Or(since.parse(cmp.Or(tc.since, "0"), berlin), until.parse(cmp.Or(tc.until, "0"), berlin))
		from, to, rangeErr := timeRange(since, until, now)
		format := func(at time.Time) string {
			if at.IsZero() {
				return "-"
			}
			return at.In(berlin).Format("01-02 15:04:05.999")
		}
		got := format(from) + " to " + format(to)
		if err := cmp.Or(parseErr, rangeErr); err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tc.want) {
			t.Errorf("at %s, --since %q --until %q: %s, want %s", tc.now, tc.since, tc.until, got, tc.want)
		}
	}
}

// A range that is accepted begins in the past and is not empty, and a limit that was typed is not lost.
func FuzzRangeOfTime(f *testing.F) {
	f.Add("23:50", "00:10:30", uint32(0))
	f.Add("2d12h", "2027-03-01T14:10:00+02:00", uint32(1<<25))
	f.Add("14:05", "2027-03-01", uint32(1<<26))
	f.Fuzz(func(t *testing.T, sinceText, untilText string, seconds uint32) {
		var since, until moment
		if since.Set(sinceText) != nil || until.Set(untilText) != nil {
			return
		}
		now := time.Unix(1_800_000_000+int64(seconds), 0)
		from, to, err := timeRange(since, until, now)
		if err == nil && (from.After(now) || from.IsZero() == since.isSet() || to.IsZero() == until.isSet() || until.isSet() && !to.After(from)) {
			t.Errorf("at %s: from %s to %s", now, from, to)
		}
	})
}
