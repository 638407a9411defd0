package output

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestOutputIsSplitIntoJournalMessages(t *testing.T) {
	var j journalLines
	now := time.Unix(1000, 0)
	expect := func(got []string, want ...string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("messages %.80q, want %.80q", got, want)
		}
	}
	expect(j.feed([]byte("one\r\n\n  two\nthr"), now), "one", "  two")
	expect(j.feed([]byte("ee\nprompt> "), now), "three")
	if due := j.due(); !due.Equal(now.Add(journalLineWait)) {
		t.Errorf("an unfinished line is due at %v", due)
	}
	expect(j.expire(j.due()), "prompt>")
	long := strings.Repeat("x", journalLineBytes)
	expect(j.feed([]byte(long+"y\n"), now), long, "y")
	if sent := j.feed([]byte(strings.Repeat("a\n", journalBurst)), now); len(sent) != journalBurst-6 {
		t.Errorf("%d more lines were sent after 6", len(sent))
	}
	expect(j.expire(j.due()), "ganglion: 6 lines are left out of the journal; ganglion logs prints them")
	expect(j.feed([]byte("calm\n"), now.Add(journalWindow)), "calm")
	if !j.due().IsZero() {
		t.Errorf("nothing waits, but something is due at %v", j.due())
	}
}

// The messages are the lines, wherever the pipe has cut them.
func FuzzJournalLines(f *testing.F) {
	f.Add("one\ntwo \r\n\n\x00three", uint8(3))
	f.Fuzz(func(t *testing.T, text string, size uint8) {
		if len(text) >= journalBurst {
			return
		}
		var j journalLines
		var got, want []string
		for part := range slices.Chunk([]byte(text), int(size)+1) {
			got = append(got, j.feed(part, time.Unix(1, 0))...)
		}
		for line := range strings.SplitSeq(text, "\n") {
			if line = strings.TrimRight(line, " \t\r"); line != "" {
				want = append(want, line)
			}
		}
		if got = append(got, j.expire(time.Unix(2, 0))...); !slices.Equal(got, want) {
			t.Errorf("messages %q, want %q", got, want)
		}
	})
}
