package server

import (
	"net/url"
	"strings"
	"testing"
)

func TestLogFiltersThatAreRefused(t *testing.T) {
	for query, want := range map[string]string{
		"grep=(":     "missing closing )",
		"grep=(?=x)": "want RE2 syntax",
		"grep=" + strings.Repeat("x", maxPatternBytes+1): "want at most 1024",
		"grep=" + strings.Repeat(".{1000}", 100):         "more than 2000 steps",
		"since_time=14:05":                               "want a time such as",
		"until_time=0001-01-01T00:00:00Z":                "want a time such as",
		"until_time=2027-03-01T14:05:00Z&follow=true":    "leave it out to follow",
	} {
		q, _ := url.ParseQuery(query)
		if _, err := logOptions(q); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: %v, want %q", query, err, want)
		}
	}
}

// The shortcut for literal text changes no result.
func FuzzMatchingLines(f *testing.F) {
	for _, pattern := range []string{"id=7$", "^b", "(?i)ID", `7\s+b`, "^$", `\Qa (`} {
		f.Add(pattern, "a (id=7\r\nb id=77\n\nlast id=7")
	}
	f.Fuzz(func(t *testing.T, pattern, text string) {
		re, err := compileGrep(pattern)
		if err != nil {
			return
		}
		want := ""
		for line := range strings.Lines(text) {
			if line = strings.TrimSuffix(line, "\n"); re.MatchString(strings.TrimSuffix(line, "\r")) {
				want += line + "\n"
			}
		}
		if got := string(matchingLines(re, text)); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	})
}
