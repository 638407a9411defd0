package output

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

func TestNoPairOfCursorsCutsASecret(t *testing.T) {
	s := store(t, 0)
	out, _ := opened(t, s)
	s.RecordStart(web, 1, "v")
	const secret, text = "HUNTER2", "plain\nkey=HUNTER2;\nplain too\n"
	fmt.Fprint(out, text)

	hasSecret := func(line []byte) bool { return bytes.Contains(line, []byte(secret)) }
	for from := range len(text) {
		for until := from; until <= len(text); until++ {
			got, _ := merged(t, s, web, ReadOptions{From: Cursor{Stdout: int64(from)}, Until: &Cursor{Stdout: int64(until)}, HasSecret: hasSecret})
			asked := text[from:until]
			if strings.ContainsAny(strings.ReplaceAll(got, secret, ""), secret) || !strings.Contains(got, asked) {
				t.Errorf("from %d until %d: %q", from, until, got)
			}
			if (until <= len("plain\n") || from >= strings.Index(text, "plain too")) && got != asked {
				t.Errorf("from %d until %d, which is no secret: %q", from, until, got)
			}
		}
	}
}

func TestLongTailCutsNoSecret(t *testing.T) {
	s := store(t, 0)
	out, _ := opened(t, s)
	s.RecordStart(web, 1, "v")
	fmt.Fprint(out, "key=HUNTER2\n", strings.Repeat("hay\n", (maxTailBytes-len("ER2\n"))/4))

	got, _ := merged(t, s, web, ReadOptions{Tail: maxTailBytes, HasSecret: func(line []byte) bool { return bytes.Contains(line, []byte("HUNTER2")) }})
	if !strings.HasPrefix(got, "key=HUNTER2\n") {
		t.Errorf("the tail begins with %.12q", got)
	}
}
