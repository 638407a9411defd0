package output

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func containing(text string) func(Chunk) []byte {
	return func(c Chunk) (found []byte) {
		for line := range bytes.Lines(c.Data) {
			if bytes.Contains(line, []byte(text)) {
				found = append(append(found, bytes.TrimSuffix(line, []byte("\n"))...), '\n')
			}
		}
		return found
	}
}

func TestFilterGetsWholeLinesOfAllStarts(t *testing.T) {
	s := store(t, 0)
	out, errs := opened(t, s)
	long := strings.Repeat("x", chunkBytes-3) + "needle 2\n" // the word spans two chunks
	s.RecordStart(web, 1, "v")
	fmt.Fprint(errs, "needle 1\n")
	fmt.Fprint(out, long, "cut off: nee")
	s.RecordExit(web, "1")
	s.RecordStart(web, 2, "v")
	fmt.Fprint(out, "dle\nneedle 3\n", strings.Repeat("hay\n", maxTailBytes), "needle 4")

	for tail, want := range map[int]string{
		0: "needle 1\n" + long + "needle 3\nneedle 4\n",
		1: "needle 4\n",
		3: long + "needle 3\nneedle 4\n",
	} {
		if got, _ := merged(t, s, web, ReadOptions{Tail: tail, Filter: containing("needle")}); got != want {
			t.Errorf("tail %d: %q", tail, strings.ReplaceAll(got, "x", ""))
		}
	}
}

func TestFollowedFilterWaitsForTheEndOfALine(t *testing.T) {
	s := store(t, 0)
	out, errs := opened(t, s)
	s.RecordStart(web, 1, "v")
	fmt.Fprint(out, "nee")
	fmt.Fprint(errs, "needle 1\n")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got []string
	err := s.Read(ctx, web, ReadOptions{Follow: true, Filter: containing("needle")}, func(c Chunk) error {
		switch got = append(got, fmt.Sprint(string(c.Data), c.Next)); len(got) {
		case 1:
			fmt.Fprint(out, "dle 2\n")
		case 2:
			fmt.Fprint(out, "needle 3")
			s.RecordExit(web, "0")
		default:
			cancel()
		}
		return nil
	})
	if want := "needle 1\n{0 9}, needle 2\n{9 9}, needle 3\n{17 9}"; err != nil || strings.Join(got, ", ") != want {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}

func TestFilterHoldsBoundedMemory(t *testing.T) {
	s := store(t, 0)
	out, _ := opened(t, s)
	fmt.Fprint(out, strings.Repeat("x", 2*maxFilteredTail), "\nx1\nx2\n")
	longest := 0
	filter := func(c Chunk) []byte {
		longest = max(longest, len(c.Data))
		return containing("x")(c)
	}

	if got, _ := merged(t, s, web, ReadOptions{Tail: 2, Filter: filter}); got != "x1\nx2\n" || longest > maxFilteredLine+chunkBytes {
		t.Errorf("read %.20q, from pieces of up to %d bytes", got, longest)
	}
	err := s.Read(t.Context(), web, ReadOptions{Tail: 1000, Filter: filter}, func(Chunk) error { return errors.New("got a part of the tail") })
	if !errors.Is(err, ErrTailTooLarge) {
		t.Error(err)
	}
}

// A line belongs to the time at which it was begun, also if the program has written it in pieces.
func TestRangeOfTimeHasWholeLines(t *testing.T) {
	s := store(t, 0)
	at := time.Now().Add(-time.Hour).Truncate(time.Second)
	second := func(n int) time.Time { return at.Add(time.Duration(n) * time.Second) }
	var text, order, starts []byte
	for n, written := range []string{"a\nb be", "gun\nc\n", "d\ncut off", "e\n", strings.Repeat("later\n", maxTailBytes)} {
		if n == 0 || n == 3 {
			starts = startRecord{indexEntry: indexEntry{Cursor{Stdout: int64(len(text))}, second(n)}, start: n + 1}.appendTo(starts)
		}
		text = append(text, written...)
		order = indexEntry{Cursor{Stdout: int64(len(text))}, second(n)}.appendTo(order)
	}
	if err := os.MkdirAll(s.Dir(web), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{liveFileName(Stdout): text, liveFileName(Stderr): nil, orderFile: order, runsFile: starts} {
		if err := os.WriteFile(filepath.Join(s.Dir(web), name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for _, tc := range []struct {
		since, before, tail int
		want                string
	}{
		{-1, 0, 0, ""},
		{0, 1, 0, "a\nb begun\n"},
		{1, 2, 0, "c\n"},
		{1, 3, 0, "c\nd\ncut off"},
		{3, 4, 0, "e\n"},
		{0, 2, 2, "b begun\nc\n"},
	} {
		got, _ := merged(t, s, web, ReadOptions{Since: second(tc.since), Before: second(tc.before), Tail: tc.tail})
		if got != tc.want {
			t.Errorf("%+v: read %.40q", tc, got)
		}
	}
}
