package output

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// eventBatchDelay is how long inotify events are left to accumulate before they are processed. Batching limits how often the
// agent stats the log files. The queued events still show the order of the writes to stdout and stderr.
const eventBatchDelay = 5 * time.Millisecond

// maxEventsPerBatch limits the inotify events that are processed at once.
const maxEventsPerBatch = 1 << 14

// A copy that writes very much output loses its inotify watch for a while. That happens if one check finds more than
// floodBytes of new output. It also happens if maxBusyChecks checks in a row each find at least busyBytes. The second rule
// amounts to about 6 MB/s for 100 ms.
const (
	floodBytes    = 256 << 10
	busyBytes     = 32 << 10
	maxBusyChecks = 20
)

// watcher learns from inotify which streams are written, in which order. A watch
// costs the copy a fraction of a microsecond per write, so a copy that writes very
// much is not watched.
type watcher struct {
	ino *inotify.Watcher

	mu sync.Mutex // held while events are processed; taken before outputIndexSet.mu
	// For each copy, the sequence of writes that are not indexed yet: 0 for stdout, 1 for stderr.
	pendingWrites map[*outputIndex][]int
}

// watchedStream identifies the stream of a copy that an inotify watch belongs to.
type watchedStream struct {
	*outputIndex
	stream int
}

func newWatcher() (*watcher, error) {
	ino, err := inotify.New()
	if err != nil {
		return nil, err
	}
	return &watcher{ino: ino, pendingWrites: map[*outputIndex][]int{}}, nil
}

func (w *watcher) close() { w.ino.Close() }

// addWatches watches both streams of a copy, if they exist. It is called with mu
// held.
func (s *outputIndexSet) addWatches(index *outputIndex) {
	if s.watcher == nil || index.watched {
		return
	}
	for i, st := range index.streams {
		wd, err := s.watcher.ino.Add(st.writePath(), unix.IN_MODIFY|unix.IN_DONT_FOLLOW)
		if err != nil {
			s.dropWatches(index, i)
			return
		}
		index.watches[i] = wd
		s.writers[wd] = watchedStream{index, i}
	}
	index.watched = true
}

// dropWatches ends the first n watches of a copy. It is called with mu held.
func (s *outputIndexSet) dropWatches(index *outputIndex, n int) {
	for _, wd := range index.watches[:n] {
		s.watcher.ino.Remove(wd)
		delete(s.writers, wd)
	}
	index.watched, index.busyChecks = false, 0
}

// watchWrites records the order in which copies write, until ctx ends.
func (s *outputIndexSet) watchWrites(ctx context.Context) {
	stop := context.AfterFunc(ctx, s.watcher.close)
	defer stop()
	for s.watcher.ino.Wait() == nil && sleep.For(ctx, eventBatchDelay) {
		s.processInotifyEvents()
	}
}

// processInotifyEvents processes the queued inotify events, and updates the output index of each copy that has written. Indexes
// passed as arguments are updated even without an event. A watched copy's index must be updated only here, because only the
// events show how its stdout and stderr writes interleave.
func (s *outputIndexSet) processInotifyEvents(alwaysUpdate ...*outputIndex) {
	w := s.watcher
	if w == nil {
		for _, index := range alwaysUpdate {
			index.update()
		}
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, index := range alwaysUpdate {
		w.pendingWrites[index] = nil
	}
	s.readInotifyEvents()

	for _, index := range slices.Collect(maps.Keys(w.pendingWrites)) {
		late := false // whether more inotify events arrived after the sizes were last read
		grown := index.updateWithWriteOrder(w.pendingWrites[index], func() []int {
			late = s.readInotifyEvents() > 0
			return w.pendingWrites[index]
		})
		delete(w.pendingWrites, index)
		if late {
			grown += index.update()
		}
		s.unwatchIfFlooding(index, grown)
	}

	// These copies wrote during the loop above.
	for index, writes := range w.pendingWrites {
		s.unwatchIfFlooding(index, index.updateWithWriteOrder(writes, func() []int { return writes }))
	}
	clear(w.pendingWrites)
}

// readInotifyEvents reads the queued inotify events, notes the stream that each one is for, and returns their number. The caller
// holds watcher.mu.
func (s *outputIndexSet) readInotifyEvents() (count int) {
	writes := s.watcher.pendingWrites
	for count < maxEventsPerBatch {
		events, err := s.watcher.ino.ReadQueued()
		if err != nil || len(events) == 0 {
			break
		}
		count += len(events)
		s.mu.Lock()
		for _, e := range events {
			w, ok := s.writers[e.Watch]
			switch {
			case !ok:
			case e.IsWatchRemoved():
				delete(s.writers, e.Watch)
				w.watched = false
			default:
				if t := writes[w.outputIndex]; len(t) == 0 || t[len(t)-1] != w.stream {
					writes[w.outputIndex] = append(t, w.stream)
				}
			}
		}
		s.mu.Unlock()
	}
	return count
}

// unwatchIfFlooding stops watching a copy that writes too much.
func (s *outputIndexSet) unwatchIfFlooding(index *outputIndex, newBytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if index.busyChecks++; newBytes < busyBytes {
		index.busyChecks = 0
	}
	if index.watched && (newBytes > floodBytes || index.busyChecks >= maxBusyChecks) {
		s.dropWatches(index, len(streamNames))
	}
}
