package reflexer

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// stateFile is the engine's last snapshot. Later records are in files named journalPrefix plus
// a number.
const (
	stateFile     = "state.json"
	journalPrefix = "journal."
)

// actionJournal is the write-ahead log of actions, with one JSON record per line. Each snapshot starts a new file. A record is in
// the page cache when append returns, and on disk after the next flush or when sync returns.
type actionJournal struct {
	dir   string
	log   *slog.Logger
	dirty chan struct{} // cap 1: there is something to flush

	mu     sync.Mutex
	flush  func(*os.File) error // (*os.File).Sync, except in tests
	file   *journalFile         // the current journal file; nil until it is created
	number uint64               // sequence number of the current journal file
}

// journalFile is one file of the journal. Its fields are guarded by the journal's mu.
type journalFile struct {
	*os.File
	dirSynced bool  // the file's directory entry is on disk too
	err       error // a write or a flush failed: the file is not to be trusted
}

// journalReserve is the disk space that each journal file reserves, so that records can be written on a full disk.
const journalReserve = 64 << 10

// openActionJournal creates dir if necessary, and returns a journal whose next file follows those of earlier runs.
func openActionJournal(dir string, log *slog.Logger) (*actionJournal, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	j := &actionJournal{dir: dir, log: log, dirty: make(chan struct{}, 1), flush: (*os.File).Sync}
	numbers, err := j.fileNumbers()
	if err != nil {
		return nil, err
	}
	if len(numbers) > 0 {
		j.number = numbers[len(numbers)-1]
	}
	j.number++
	return j, nil
}

// open creates the current file unless it is open already. The caller holds mu.
func (j *actionJournal) open() error {
	if j.file != nil {
		return nil
	}
	f, err := os.OpenFile(j.path(j.number), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	// A rule that frees a full disk must be able to record its action on that disk.
	if err := durable.Preallocate(f.Name(), journalReserve); err != nil {
		j.log.Debug("make a journal of reflexes", "error", err)
	}
	j.file = &journalFile{File: f}
	return nil
}

func (j *actionJournal) path(n uint64) string {
	return filepath.Join(j.dir, journalPrefix+strconv.FormatUint(n, 10))
}

// fileNumbers returns the numbers of the existing journal files, oldest first.
func (j *actionJournal) fileNumbers() ([]uint64, error) {
	entries, err := os.ReadDir(j.dir)
	if err != nil {
		return nil, err
	}
	var out []uint64
	for _, e := range entries {
		if rest, ok := strings.CutPrefix(e.Name(), journalPrefix); ok {
			if n, err := strconv.ParseUint(rest, 10, 64); err == nil {
				out = append(out, n)
			}
		}
	}
	slices.Sort(out)
	return out, nil
}

// append writes records and returns their file, nil if there were none. A crash can leave only
// the last line incomplete.
func (j *actionJournal) append(records []reflexes.JournalRecord) (*journalFile, error) {
	if len(records) == 0 {
		return nil, nil
	}
	var lines bytes.Buffer
	enc := json.NewEncoder(&lines)
	for _, rec := range records {
		if err := enc.Encode(rec); err != nil {
			return nil, err
		}
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.open(); err != nil {
		return nil, err
	}
	if j.file.err != nil {
		return nil, j.file.err
	}
	if _, err := j.file.Write(lines.Bytes()); err != nil {
		j.file.err = err
		return nil, err
	}

	select {
	case j.dirty <- struct{}{}:
	default:
	}
	return j.file, nil
}

// precreate creates the current file ahead of its first record, because creation is slow and an action waits for its record.
// A failure is only logged; append reports it later.
func (j *actionJournal) precreate() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.open(); err != nil {
		j.log.Debug("make a journal of reflexes", "error", err)
	}
}

// currentFile returns the file that is being written, or nil if it is not created yet.
func (j *actionJournal) currentFile() *journalFile {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.file
}

// sync returns when all writes to a file are on disk, even if it was rotated meanwhile.
func (j *actionJournal) sync(p *journalFile) error {
	if p == nil {
		return nil
	}

	j.mu.Lock()
	flush, named, err := j.flush, p.dirSynced, p.err
	j.mu.Unlock()
	if err != nil {
		return err
	}
	if err = flush(p.File); err == nil && !named {
		err = durable.SyncDir(j.dir)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case errors.Is(err, os.ErrClosed):
		return p.err // the file was closed after a snapshot, so its records are on disk unless p.err is set
	case err != nil:
		p.err = err // a failed flush is never retried on the same file
	default:
		p.dirSynced = true
	}
	return err
}

// rotate starts a new journal file for the records after a snapshot. It returns the previous file and that file's sequence
// number. The file is nil if it was never created.
func (j *actionJournal) rotate() (old *journalFile, last uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	old, last = j.file, j.number
	j.file, j.number = nil, j.number+1
	return old, last
}

// read returns the last snapshot, nil if there is none, and all records of earlier runs. It skips a line that cannot be
// parsed, which was being written when the host died.
func (j *actionJournal) read() (state []byte, records []reflexes.JournalRecord, err error) {
	state, err = os.ReadFile(filepath.Join(j.dir, stateFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}

	numbers, err := j.fileNumbers()
	if err != nil {
		return nil, nil, err
	}
	for _, n := range numbers {
		data, err := os.ReadFile(j.path(n))
		if err != nil {
			return nil, nil, err
		}
		lines := bufio.NewScanner(bytes.NewReader(data))
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			var rec reflexes.JournalRecord
			if err := json.Unmarshal(lines.Bytes(), &rec); err != nil {
				j.log.Warn("a record of reflexes is cut short", "file", j.path(n), "error", err)
				continue
			}
			records = append(records, rec)
		}
	}
	return state, records, nil
}

// removeUpTo deletes the journal files that a snapshot has made obsolete, up to and including the given sequence number.
func (j *actionJournal) removeUpTo(lastNumber uint64) error {
	numbers, err := j.fileNumbers()
	for _, n := range numbers {
		if n <= lastNumber {
			err = errors.Join(err, os.Remove(j.path(n)))
		}
	}
	return err
}

func (j *actionJournal) close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.file == nil {
		return nil
	}
	return errors.Join(j.file.Sync(), j.file.Close())
}

// journalFlusher writes snapshots and flushes the journal, off the engine's goroutine.
type journalFlusher struct {
	journal *actionJournal
	jobs    chan func()
	ended   sync.WaitGroup
}

func newJournalFlusher(j *actionJournal) *journalFlusher {
	k := &journalFlusher{journal: j, jobs: make(chan func(), 1)}
	k.ended.Go(k.run)
	return k
}

func (f *journalFlusher) run() {
	f.journal.precreate()
	for {
		select {
		case <-f.journal.dirty:
			if err := f.journal.sync(f.journal.currentFile()); err != nil {
				f.journal.log.Error("flush journal of reflexes: no action runs until the journal can be written", "error", err)
			}
		case job, ok := <-f.jobs:
			if !ok {
				return
			}
			job()
		}
	}
}

// queueSnapshot queues a snapshot unless one is still queued, and reports whether it did.
func (f *journalFlusher) queueSnapshot(data []byte) bool {
	if len(f.jobs) == cap(f.jobs) {
		return false // the disk is slow; the journal still has every record
	}
	f.jobs <- f.snapshotJob(data)
	return true
}

// snapshotJob rotates the journal. It returns a job that writes the snapshot and then removes the
// old files.
func (f *journalFlusher) snapshotJob(data []byte) func() {
	old, last := f.journal.rotate()
	return func() {
		err := durable.Replace(filepath.Join(f.journal.dir, stateFile), data, 0o600)
		if err == nil {
			err = f.journal.removeUpTo(last)
		} else if old != nil {
			err = errors.Join(err, f.journal.sync(old)) // the old file is still needed
		}
		if old != nil {
			err = errors.Join(err, old.Close())
		}
		f.journal.precreate()
		if err != nil {
			f.journal.log.Warn("store state of reflexes", "error", err)
		}
	}
}

func (f *journalFlusher) close() {
	close(f.jobs)
	f.ended.Wait()
}
