package clip

import (
	"strings"
	"testing"
)

func TestClipsCutBetweenCharacters(t *testing.T) {
	for _, c := range []struct {
		name     string
		clip     func(string, int) string
		in, want string
	}{
		{"Prefix", Prefix, "abcdef", "abcdef"},
		{"Prefix", Prefix, "a\xffb", "ab"},
		{"Prefix", Prefix, "abcdeüg", "abcde"},
		{"To", To, "a\xffcdef", "a\xffcdef"},
		{"To", To, "a\xffcdeüg", "acde…"},
		{"Tail", Tail, "abcdef", "abcdef"},
		{"Tail", Tail, "aücdefg", "…cdefg"},
		{"Middle", Middle, "abcdef", "abcdef"},
		{"Middle", Middle, "abü-üyz", "ab…yz"},
		{"Runes", Runes, "üüüüüü", "üüüüüü"},
		{"Runes", Runes, "üüüüüüü", "üüüüü…"},
	} {
		if got := c.clip(c.in, 6); got != c.want {
			t.Errorf("%s(%q, 6) = %q, want %q", c.name, c.in, got, c.want)
		}
	}
	if got, want := Text(strings.Repeat("ü", 41)), strings.Repeat("ü", 38)+"..."; got != want {
		t.Errorf("Text = %q, want %q", got, want)
	}
	if got := Runes("abc", 0); got != "…" {
		t.Errorf("Runes without a width = %q", got)
	}
}
