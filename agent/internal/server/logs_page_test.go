package server

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestStalledClientOfPastLogsHoldsOneBudget(t *testing.T) {
	for name, c := range map[string]struct {
		query         url.Values
		copies, first int // first is the size of the first chunk of each copy
	}{
		"few copies":            {nil, 40, 64 << 10},
		"many copies":           {nil, 1000, 64 << 10},
		"a short chunk in each": {nil, 1000, 10},
		"a long tail":           {url.Values{"tail": {"100000"}}, 200, 64 << 10},
	} {
		synctest.Test(t, func(t *testing.T) {
			before, p := liveHeap(), newPastLogs(c.query)
			for n := range c.copies {
				place := placeOf("web", n, fmt.Sprint("h", n%20))
				p.add(place, storedChunks{count: 12, chunk: func(i int) (time.Time, string) {
					if i == 0 {
						return time.Unix(0, 0), lineOf(c.first)
					}
					return time.Unix(int64(i), 0), lineOf(64 << 10)
				}}.reader(place))
			}

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			chunks := 0
			p.write(ctx, newLineWriter(logClient{t, func(api.LogChunk) {
				if chunks++; chunks == 1 || c.first < 100 && chunks == c.copies {
					synctest.Wait()
					if held := liveHeap() - before; held > 2*logBudget {
						t.Errorf("%s: %d MiB after %d chunks", name, held>>20, chunks)
					}
				} else if c.first >= 100 || chunks > c.copies {
					cancel()
				}
			}}))
		})
	}
}

// The pages of all copies together exceed the budget, so some are dropped and read again.
func TestMergeOfPagesIsAStableSortByTime(t *testing.T) {
	for _, tail := range []int{0, 70} {
		random := rand.New(rand.NewPCG(1, uint64(tail)))
		p := newPastLogs(url.Values{"tail": {fmt.Sprint(tail)}})
		var all []api.LogChunk
		for n := range 240 {
			place := placeOf([]string{"db", "web"}[n/120], n, fmt.Sprint("h", n%3))
			var chunks []api.LogChunk
			for i, at := 0, int64(0); i < 3; i++ {
				at += random.Int64N(4)
				data := fmt.Sprint(place.ID, " ", i, lineOf([]int{5, 40 << 10, 60 << 10}[random.IntN(3)]))
				chunks = append(chunks, api.LogChunk{Copy: place.app, Time: time.Unix(at, 0), Data: data})
			}
			all = append(all, chunks...)
			p.add(place, storedChunks{count: len(chunks), chunk: func(i int) (time.Time, string) { return chunks[i].Time, chunks[i].Data }}.reader(place))
		}

		slices.SortStableFunc(all, func(a, b api.LogChunk) int { return a.Time.Compare(b.Time) })
		var got, want []string
		later := map[string]int{}
		for _, c := range slices.Backward(all) {
			if later[c.Copy]++; tail == 0 || later[c.Copy] <= tail {
				want = append(want, c.Data)
			}
		}
		slices.Reverse(want)
		p.write(t.Context(), newLineWriter(logClient{t, func(c api.LogChunk) { got = append(got, c.Data) }}))
		if !slices.Equal(got, want) || p.pager.held.Load() != 0 {
			t.Errorf("tail %d: %d chunks, want %d in the order of time; %d bytes are still held", tail, len(got), len(want), p.pager.held.Load())
		}
	}
}

func TestHostWithoutAnAnswerIsAskedOnceForAllItsCopies(t *testing.T) {
	p := newPastLogs(nil)
	var asked, named atomic.Int64
	for n := range 50 {
		p.add(placeOf("web", n, "h1"), func(context.Context, url.Values, func(api.LogChunk) bool) error {
			asked.Add(1)
			return errNoAnswer
		})
	}
	p.write(t.Context(), newLineWriter(logClient{t, func(c api.LogChunk) { named.Add(int64(strings.Count(c.Error, "no answer"))) }}))
	if asked.Load() > maxPageReadsPerHost || named.Load() != 50 {
		t.Errorf("%d requests, and errors for %d copies", asked.Load(), named.Load())
	}
}

func TestPagesHaveTheChunksOfOneRead(t *testing.T) {
	store, err := output.New(output.Config{Dir: filepath.Join(t.TempDir(), "output")})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	id := workload.CopyID{App: "web"}
	out, errs, err := store.Open(id, output.Self)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	defer errs.Close()
	store.RecordStart(id, 1, "v")
	for i, text := range []string{
		"a1\n", "b1\n", "a2 is written in", "b2\n", " two parts, of which the second is long\n", "b3 HUNTER2\n",
		strings.Repeat("a3 HUNTER2 ", 20<<10) + "\n", "b4 HUNTER2 is unfinished",
		"a4\n" + strings.Repeat("\x00", 200<<10) + "a5\n", "", "", "b5\n", "a6\n", "b6\n", "a7 HUNTER2",
	} {
		fmt.Fprint([]*os.File{out, errs}[i%2], text)
		if store.Runs(id); i == 9 { // a read records the order so far
			store.RecordStart(id, 2, "v")
		}
	}

	a := &outputAPI{self: &mesh.Self{}, outputs: store, redact: func(_, text string) string { return strings.ReplaceAll(text, "HUNTER2", "[secret]") }}
	read := logReader(func(ctx context.Context, q url.Values, yield func(api.LogChunk) bool) error {
		opt, err := logOptions(q)
		if err != nil {
			return err
		}
		return a.readOutput(ctx, id, opt, func(c api.LogChunk) bool { return yield(c) && opt.page.add(c) })
	})
	for _, query := range []string{"", "tail=6", "grep=[2-7]", "grep=secret&tail=3", "since=1h"} {
		q, _ := url.ParseQuery(query)
		var got, want []string
		collect := func(list *[]string) func(api.LogChunk) bool {
			return func(c api.LogChunk) bool {
				*list = append(*list, fmt.Sprintf("%s %d %.20q %d %d\n", c.Next, len(c.Data), c.Data, c.Start, c.Time.UnixMilli()))
				q.Set("after", c.Next)
				return true
			}
		}
		err := read(t.Context(), q, collect(&want))
		q.Del("after")
		for full := true; full && err == nil && len(got) <= len(want); {
			full, err = read.readPage(t.Context(), q, 1, collect(&got))
		}
		if err != nil || len(want) < 3 || !slices.Equal(got, want) {
			t.Errorf("%q: %v\n%s\nwant\n%s", query, err, got, want)
		}
	}
}

func TestLaterPageReachesBackToTheSameTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := queryAt(url.Values{"since": {"1d"}}, time.Now().Add(-time.Minute)).Get("since"); got != "24h1m0s" {
			t.Errorf("since=%s", got)
		}
	})
}

func TestStalledFollowerKeepsFewStreamsOpenAndLosesNothing(t *testing.T) {
	const copies, chunks = 200, 30
	var open, opened atomic.Int64
	stalled, next := make(chan struct{}), map[string]int{}
	f := newLogFollower(newPastLogs(nil), newLineWriter(logClient{t, func(c api.LogChunk) {
		<-stalled
		if next[c.Copy]++; c.Next != fmt.Sprintf("%d,0", next[c.Copy]) {
			t.Errorf("chunk %d of %s ends at %s", next[c.Copy], c.Copy, c.Next)
		}
	}}))
	f.copies.Store(copies)

	var following sync.WaitGroup
	for n := range copies {
		place := placeOf("web", n, "h1")
		read := storedChunks{count: chunks, reads: &opened, chunk: func(int) (time.Time, string) { return time.Time{}, lineOf(500) }}.reader(place)
		open.Add(1)
		following.Go(func() {
			closed := sync.OnceFunc(func() { open.Add(-1) })
			for q, behind := (url.Values{}), false; q.Get("after") != fmt.Sprintf("%d,0", chunks); {
				behind, _ = f.forwardPage(t.Context(), q, behind, func(ctx context.Context, q url.Values, onStart func(), yield func(api.LogChunk) bool) error {
					defer closed()
					onStart()
					return read(ctx, q, yield)
				})
			}
		})
	}
	waittest.Until(t, "the other streams are closed", func() bool { return open.Load() == maxWaitingStreams })
	if opened.Load() > copies {
		t.Errorf("%d requests while the client reads nothing", opened.Load())
	}
	close(stalled)
	following.Wait()
	if len(next) != copies || opened.Load() > 10*copies {
		t.Errorf("output of %d copies, in %d requests", len(next), opened.Load())
	}
}

func countLines(t *testing.T, p *pastLogs) (lines, errs int) {
	p.write(t.Context(), newLineWriter(logClient{t, func(c api.LogChunk) {
		lines, errs = lines+strings.Count(c.Data, "\n"), errs+min(len(c.Error), 1)
	}}))
	return lines, errs
}

func linesFrom(second int64, count, size int) storedChunks {
	return storedChunks{count: count, chunk: func(i int) (time.Time, string) { return time.Unix(second+int64(i), 0), lineOf(size) }}
}

func TestUnreadableCopyHidesNoOtherCopyOfItsHost(t *testing.T) {
	p := newPastLogs(nil)
	p.add(placeOf("web", 0, "h1"), func(context.Context, url.Values, func(api.LogChunk) bool) error {
		return errors.New("input/output error")
	})
	for n := 1; n <= 3; n++ {
		p.add(placeOf("web", n, "h1"), linesFrom(0, 20, 60<<10).reader(placeOf("web", n, "h1")))
	}
	if lines, errs := countLines(t, p); lines != 60 || errs != 1 {
		t.Errorf("%d lines and %d errors", lines, errs)
	}
}

func TestHostThatFailsAfterTheCountOfATailTakesNoLinesOfOthers(t *testing.T) {
	p := newPastLogs(url.Values{"tail": {"100"}})
	older, newer, beginnings := placeOf("web", 0, "h1"), placeOf("web", 1, "h2"), 0
	p.add(older, func(ctx context.Context, q url.Values, yield func(api.LogChunk) bool) error {
		if !q.Has("after") {
			if beginnings++; beginnings > 1 {
				return errNoAnswer
			}
		}
		return linesFrom(0, 100, 8<<10).reader(older)(ctx, q, yield)
	})
	p.add(newer, linesFrom(1000, 100, 4).reader(newer))
	if lines, errs := countLines(t, p); lines != 100 || errs != 1 {
		t.Errorf("%d lines and %d errors", lines, errs)
	}
}

func TestFollowerWithASlowClientKeepsItsTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		place := placeOf("web", 0, "h1")
		f := newLogFollower(newPastLogs(url.Values{"tail": {"10"}}), newLineWriter(logClient{t, func(api.LogChunk) {}}))
		for range maxWaitingStreams {
			f.waiting <- struct{}{}
		}
		time.AfterFunc(time.Second, func() { <-f.waiting })

		q, behind := f.startOf(place.CopyStatus)
		_, err := f.forwardPage(t.Context(), q, behind, func(ctx context.Context, q url.Values, _ func(), yield func(api.LogChunk) bool) error {
			return linesFrom(0, 10, 4).reader(place)(ctx, q, yield)
		})
		if err != nil || !q.Has("tail") && !q.Has("after") {
			t.Errorf("the next request has %s: %v", q.Encode(), err)
		}
	})
}
