package server

import (
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"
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
	for _, pattern := range []string{
		"id=7$", "^b", "(?i)ID", `7\s+b`, "^$", `\Qa (`,
		"last|b i", "last|", "x|(?i)LAST", `\d+$`, ".*=7", "(x)?id", "(xy)*b", "(id=){1,2}77", "(x){0,2}b", "7\nb", "(?i)task", "(?i)é", `\x{fffd}`, `7\r`,
	} {
		f.Add(pattern, "a (id=7\r\nb id=77\n\nlast id=7")
		f.Add(pattern, "taſ\u212a\nÉ \xff ID=7\nTask\n")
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
		if got := string(re.matchingLines(text)); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	})
}

func TestPatternIsTriedOnlyOnLinesWithItsLiterals(t *testing.T) {
	text := strings.Repeat("GET /cart took 12 ms\n", 100) + "id=7: timeout after 12 ms\n"
	for _, pattern := range []string{"timeout", "timeout|refused", "(?i)TIMEOUT", `\w+ after \d+`, `^id=\d`, "(refused|id=7)+:"} {
		p, err := compileGrep(pattern)
		if err != nil {
			t.Fatal(err)
		}
		if lines := slices.Collect(p.candidateLines(text)); len(lines) != 1 {
			t.Errorf("%s is tried on %d lines", pattern, len(lines))
		}
	}
}

// BenchmarkGrep reports how many times faster a search is than the pattern on each line.
func BenchmarkGrep(b *testing.B) {
	text := strings.Repeat("2027-03-01T14:05:00Z INFO GET /api/cart/8812 status=200 took=12ms user=4711\n", 800)
	for _, pattern := range []string{"timeout|refused", "(?i)error", `\w+ status=5\d\d`} {
		b.Run(pattern, func(b *testing.B) {
			p, _ := compileGrep(pattern)
			var took [2]time.Duration
			for b.Loop() {
				for i, p := range []*linePattern{p, {Regexp: p.Regexp}} {
					begun := time.Now()
					p.matchingLines(text)
					took[i] += time.Since(begun)
				}
			}
			b.ReportMetric(float64(took[1])/float64(took[0]), "times")
		})
	}
}
