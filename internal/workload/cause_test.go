package workload

import (
	"os"
	"strings"
	"testing"
)

// Cause extracts the reason for an exit from a program's last output.
func TestExitCauseIsExtractedFromOutput(t *testing.T) {
	b, err := os.ReadFile("testdata/causes.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, one := range strings.Split("\n"+string(b), "\n== ")[1:] {
		want, output, _ := strings.Cut(one, "\n")
		if got := FindExitCauseInOutput(output); got != want {
			t.Errorf("%q, want %q of\n%s", got, want, output)
		}
	}
	for output, want := range map[string]string{
		"": "", "\n \n": "", "\x1b[31mfatal: no\x1b[0m\r\n": "fatal: no", "10%\r100%\rerror: full": "error: full",
		"\xff\xfe": "it wrote: ?", strings.Repeat("é", 300): "it wrote: " + strings.Repeat("é", maxCauseRunes-1) + "…",
	} {
		if got := FindExitCauseInOutput(output); got != want {
			t.Errorf("%q: %q, want %q", output, got, want)
		}
	}
}

func TestFailureReasonCombinesOutputAndExit(t *testing.T) {
	for _, c := range []struct{ said, why, want string }{
		{"", "exit 1 after 2ms", "exit 1 after 2ms"},
		{"no db", "exit 1, 5 restarts", "no db (exit 1, 5 restarts)"},
		{"no db", "", "no db"},
		{"it wrote: ready", "ended by SIGKILL after 2h0m0s", "ended by SIGKILL after 2h0m0s (it wrote: ready)"},
		{"no db", "http /: 503", "http /: 503 (it wrote: no db)"},
		{"no db", "no db (exit 1, 5 restarts)", "no db (exit 1, 5 restarts)"}, // remembered
		{"no db", "exited with code 1 after 2ms; restarted 5 times", "no db (exited with code 1 after 2ms; restarted 5 times)"},
	} {
		if got := WithOutputLine(c.why, c.said, parseSavedReason(c.why).isExit()); got != c.want {
			t.Errorf("%q and %q: %q, want %q", c.said, c.why, got, c.want)
		}
	}
}

func FuzzCause(f *testing.F) {
	b, err := os.ReadFile("testdata/causes.txt")
	if err != nil {
		f.Fatal(err)
	}
	for _, one := range strings.Split(string(b), "\n== ") {
		f.Add(one)
	}
	f.Fuzz(func(t *testing.T, output string) {
		if got := FindExitCauseInOutput(output); len([]rune(got)) > maxCauseRunes+len(wrotePrefix) || strings.ContainsAny(got, "\n\r\x1b") {
			t.Errorf("%q", got)
		}
	})
}
