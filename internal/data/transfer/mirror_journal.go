//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// Names of the files next to the mirror's tree. All except the state file end in the number of a journal.
const (
	stateFile   = "state"
	journalFile = "journal-" // holds the ops of one round
	linksFile   = "links-"   // a journal is renamed to this once only hard links and directory metadata remain
	reserveFile = "room-"    // reserves the disk space that applying the journal needs
)

// savedState is the content of a mirror's state file. Replacing that file commits a round.
type savedState struct {
	Tree     dirIdentity `cbor:"1,keyasint"`
	Journal  uint64      `cbor:"2,keyasint"` // number of the last committed journal; later journals are not part of the state
	Outcome  roundResult `cbor:"3,keyasint"`
	Received int64       `cbor:"4,keyasint"`
	Owner    Owner       `cbor:"5,keyasint"`
}

func (s *savedState) toMirrorState() MirrorState {
	o := s.Outcome
	return MirrorState{
		Taken: time.Unix(0, o.Taken), Serial: o.Serial, Bytes: o.Bytes, Pause: o.Pause,
		Received: s.Received, Owner: s.Owner, Label: o.Label, Emptied: o.Emptied,
	}
}

// dirIdentity distinguishes a directory from one that has replaced it, which often gets the same inode number.
type dirIdentity struct {
	Ino  uint64 `cbor:"1,keyasint"`
	Born int64  `cbor:"2,keyasint"` // birth time in Unix nanoseconds; 0 if the file system does not record it
}

// identifyDir returns the inode number and birth time of dir, or the zero value if dir is missing.
func identifyDir(dir string) (dirIdentity, error) {
	info, err := os.Lstat(dir)
	if isMissing(err) {
		return dirIdentity{}, nil
	}
	if err != nil {
		return dirIdentity{}, err
	}
	id := dirIdentity{Ino: inodeOf(info)}
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &st) == nil && st.Mask&unix.STATX_BTIME != 0 {
		id.Born = st.Btime.Sec*1e9 + int64(st.Btime.Nsec)
	}
	return id, nil
}

func (m *Mirror) journalPath(prefix string, journal uint64) string {
	return filepath.Join(m.cfg.Dir, prefix+strconv.FormatUint(journal, 10))
}

// eachJournalFile calls f with each file that belongs to a journal.
func (m *Mirror) eachJournalFile(f func(prefix string, n uint64) error) error {
	list, err := os.ReadDir(m.cfg.Dir)
	for _, e := range list {
		for _, prefix := range []string{journalFile, linksFile, reserveFile} {
			number, ok := strings.CutPrefix(e.Name(), prefix)
			if n, bad := strconv.ParseUint(number, 10, 64); ok && bad == nil {
				err = errors.Join(err, f(prefix, n))
			}
		}
	}
	return err
}

// loadState reads the state and finds its journals.
func (m *Mirror) loadState() error {
	if err := os.MkdirAll(m.cfg.Dir, 0o700); err != nil {
		return err
	}

	// The previous agent may have been killed between changing the state file and syncing it. Sync now, before touching the
	// mirror's files. Otherwise a power cut could bring back an old state file that no longer matches them.
	if err := durable.SyncDir(m.cfg.Dir); err != nil {
		return err
	}

	b, err := os.ReadFile(filepath.Join(m.cfg.Dir, stateFile))
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	var s savedState
	if decodeMode.Unmarshal(b, &s) != nil {
		return m.dropState()
	}
	m.state.Store(&s)

	err = m.eachJournalFile(func(prefix string, n uint64) error {
		if prefix != reserveFile && n <= s.Journal {
			m.queuedJournals = append(m.queuedJournals, n)
		}
		return nil
	})
	if slices.Sort(m.queuedJournals); err != nil {
		return err
	}
	return m.dropStateIfTreeReplaced()
}

// dropStateIfTreeReplaced forgets the state if its tree is gone or is another directory.
func (m *Mirror) dropStateIfTreeReplaced() error {
	id, err := identifyDir(m.treeDir())
	if s := m.state.Load(); err == nil && s != nil && s.Tree != id {
		return m.dropState()
	}
	return err
}

// saveState durably replaces the state file, or removes it if s is nil.
func (m *Mirror) saveState(s *savedState) error {
	name := filepath.Join(m.cfg.Dir, stateFile)
	m.stateFileUncertain = true
	if s == nil {
		if err := os.Remove(name); err != nil && !isMissing(err) {
			return err
		}
		if err := durable.SyncDir(m.cfg.Dir); err != nil && !isMissing(err) {
			return err
		}
	} else {
		b, err := cbor.Marshal(s)
		if err != nil {
			return err
		}
		if err := durable.Replace(name, b, 0o600); err != nil {
			return err
		}
	}
	m.stateFileUncertain = false
	m.state.Store(s)
	return nil
}

// dropState marks the mirror as having no complete snapshot. The next update then compares all files.
func (m *Mirror) dropState() error {
	m.state.Store(nil)
	m.queuedJournals = nil
	return m.saveState(nil)
}

// removeUncommittedJournals removes the journals that are not committed.
func (m *Mirror) removeUncommittedJournals() error {
	if m.stateFileUncertain {
		if err := m.saveState(m.state.Load()); err != nil {
			return err
		}
	}
	return m.eachJournalFile(func(prefix string, n uint64) error {
		if slices.Contains(m.queuedJournals, n) {
			return nil
		}
		return os.Remove(m.journalPath(prefix, n))
	})
}

// applyQueuedJournals writes the rounds that are committed but not yet applied to the mirror's files. It does nothing while
// those files are locked for reading, as during a backup.
func (m *Mirror) applyQueuedJournals(ctx context.Context) error {
	if m.readersDone() != nil {
		return nil
	}
	if err := m.dropStateIfTreeReplaced(); err != nil {
		return m.wrapDiskError("open the mirror", err)
	}
	for len(m.queuedJournals) > 0 {
		err := m.applyJournal(ctx, m.queuedJournals[0])
		if errors.Is(err, errBroken) {
			err = errors.Join(fmt.Errorf("%w; the next round repairs it", err), m.dropState())
		}
		if err != nil {
			return m.wrapDiskError("apply a journal", err)
		}
		m.queuedJournals = m.queuedJournals[1:]
	}
	return nil
}

// applyJournal applies a journal, flushes the tree, and removes the journal. It may be interrupted at any point.
func (m *Mirror) applyJournal(ctx context.Context, n uint64) error {
	name, early := m.journalPath(journalFile, n), true
	f, err := os.Open(name)
	if isMissing(err) {
		name, early = m.journalPath(linksFile, n), false
		f, err = os.Open(name)
	}
	if isMissing(err) { // an earlier call has failed after it removed the journal
		return durable.SyncDir(m.cfg.Dir)
	}
	if err != nil {
		return err
	}
	defer f.Close()

	a, err := newApplier(m.treeDir(), m.state.Load().Owner)
	if err != nil {
		return err
	}
	defer a.close()

	// A journal that this process has not just written is validated before any of it is applied.
	if a.strict, m.freshJournal = m.freshJournal == n, 0; !a.strict {
		if err := m.replayJournal(ctx, f, "check", func(op) error { return nil }); err != nil {
			return err
		}
	}
	if err := os.Remove(m.journalPath(reserveFile, n)); err != nil && !isMissing(err) {
		return err
	}

	links := false
	if early {
		if err := m.replayJournal(ctx, f, "early", func(o op) error { links = links || o.Kind == opLink; return a.applyContentOp(o) }); err != nil {
			return err
		}
	}

	// File contents are written; hard links come next. Record that progress by renaming the journal. Crash recovery must not
	// repeat the writes once the links exist, because a write could then change another file through a link.
	if links {
		if err := m.runStep("flush early", func() error { return unix.Syncfs(int(f.Fd())) }); err != nil {
			return err
		}
		if err := m.runStep("mark", func() error { return os.Rename(name, m.journalPath(linksFile, n)) }); err != nil {
			return err
		}
		name = m.journalPath(linksFile, n)
	}
	if links || !early {
		if err := durable.SyncDir(m.cfg.Dir); err != nil {
			return err
		}
	}

	if err := m.replayJournal(ctx, f, "late", a.applyLinkOrDirMeta); err != nil {
		return err
	}
	if err := m.runStep("flush", func() error { return unix.Syncfs(int(f.Fd())) }); err != nil {
		return err
	}
	if err := m.runStep("drop", func() error { return os.Remove(name) }); err != nil {
		return err
	}
	return m.runStep("flush drop", func() error { return durable.SyncDir(m.cfg.Dir) })
}

// runStep runs one step of committing or applying a journal. It first calls the hook with which tests interrupt that step.
func (m *Mirror) runStep(step string, f func() error) error {
	if err := m.stepHook(step); err != nil {
		return err
	}
	return f()
}

// replayJournal calls f with the ops of a journal. It returns errBroken if the journal's content is invalid.
func (m *Mirror) replayJournal(ctx context.Context, journal *os.File, step string, f func(op) error) error {
	if _, err := journal.Seek(0, 0); err != nil {
		return err
	}
	var failed error
	err := readOps(journal, func(o op) error {
		if failed = context.Cause(ctx); failed == nil {
			failed = m.runStep(step, func() error { return f(o) })
		}
		return failed
	})
	if _, unreadable := errors.AsType[*fs.PathError](err); err != nil && failed == nil && !unreadable {
		return fmt.Errorf("%w: %s: %w", errBroken, filepath.Base(journal.Name()), err)
	}
	return err
}
