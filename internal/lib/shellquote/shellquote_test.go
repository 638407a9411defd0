package shellquote

import (
	"os/exec"
	"strings"
	"testing"
)

func TestOnlyWordsThatNeedQuotesGetThem(t *testing.T) {
	got := Join("A=1", "B=2", "web/0", "--at=2026-03-01T12:00:00Z", "", "it's", "a b", "~")
	if want := `'A=1' B=2 web/0 --at=2026-03-01T12:00:00Z '' 'it'\''s' 'a b' '~'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// FuzzShellReadsTheSameWord: sh passes a quoted word to a command unchanged.
func FuzzShellReadsTheSameWord(f *testing.F) {
	for _, word := range []string{"", "''", "a b", "a\nb\n", "$HOME", "`echo x`", "$(echo x)", `\'"`, "-a=~", "{a,b}", "ü\xff"} {
		f.Add(word)
	}
	for c := byte(1); c < 128; c++ {
		f.Add(string(c))
	}
	f.Fuzz(func(t *testing.T, word string) {
		if strings.Contains(word, "\x00") || len(word) > 1000 { // an argument holds no zero byte, and has a limited size
			return
		}
		words := []string{word, word, "a" + word + "z", "a=" + word}
		sh := exec.Command("/bin/sh", "-c", "printf '[%s]' "+Join(words...))
		sh.Dir, sh.Env = t.TempDir(), []string{"PATH=/nonexistent", "HOME=/nonexistent"}
		out, err := sh.CombinedOutput()
		if want := "[" + strings.Join(words, "][") + "]"; err != nil || string(out) != want {
			t.Errorf("sh read %s as %q (%v), want %q", Join(words...), out, err, want)
		}
	})
}
