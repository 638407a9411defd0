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

	"github.com/ganglion-mesh/ganglion/internal/durable"
)

// Files beside the tree. All but the state have the number of a journal after their name.
const (
	stateFile   = "state"
	journalFile = "journal-" // the ops of a round
	linksFile   = "links-"   // the same file, once its early ops are applied and flushed
	roomFile    = "room-"    // takes the room that applying the journal needs
)

// stored is the content of the state file. Replacing that file commits a round.
type stored struct {
	Tree     identity `cbor:"1,keyasint"`
	Journal  uint64   `cbor:"2,keyasint"` // the tree and the journals up to this one make the state
	Outcome  outcome  `cbor:"3,keyasint"`
	Received int64    `cbor:"4,keyasint"`
	Owner    Owner    `cbor:"5,keyasint"`
}

func (s *stored) public() MirrorState {
	o := s.Outcome
	return MirrorState{Taken: time.Unix(0, o.Taken), Serial: o.Serial, Bytes: o.Bytes, Pause: o.Pause, Received: s.Received, Owner: s.Owner, Label: o.Label, Emptied: o.Emptied}
}

// identity tells a directory from one that has replaced it, which often gets the same inode number.
type identity struct {
	Ino  uint64 `cbor:"1,keyasint"`
	Born int64  `cbor:"2,keyasint"` // 0 if the file system does not record it
}

// identify returns the zero identity if dir is missing.
func identify(dir string) (identity, error) {
	info, err := os.Lstat(dir)
	if missing(err) {
		return identity{}, nil
	}
	if err != nil {
		return identity{}, err
	}
	id := identity{Ino: inodeOf(info)}
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &st) == nil && st.Mask&unix.STATX_BTIME != 0 {
		id.Born = st.Btime.Sec*1e9 + int64(st.Btime.Nsec)
	}
	return id, nil
}

func (m *Mirror) file(prefix string, journal uint64) string {
	return filepath.Join(m.cfg.Dir, prefix+strconv.FormatUint(journal, 10))
}

// journals calls f with each file that belongs to a journal.
func (m *Mirror) journals(f func(prefix string, n uint64) error) error {
	list, err := os.ReadDir(m.cfg.Dir)
	for _, e := range list {
		for _, prefix := range []string{journalFile, linksFile, roomFile} {
			number, ok := strings.CutPrefix(e.Name(), prefix)
			if n, bad := strconv.ParseUint(number, 10, 64); ok && bad == nil {
				err = errors.Join(err, f(prefix, n))
			}
		}
	}
	return err
}

// load reads the state and finds its journals.
func (m *Mirror) load() error {
	if err := os.MkdirAll(m.cfg.Dir, 0o700); err != nil {
		return err
	}
	// A killed process may have replaced or removed the state without a flush. The tree must not
	// change while a power cut can bring the earlier state back.
	if err := durable.SyncDir(m.cfg.Dir); err != nil {
		return err
	}
	b, err := os.ReadFile(filepath.Join(m.cfg.Dir, stateFile))
	if missing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	var s stored
	if decoding.Unmarshal(b, &s) != nil {
		return m.forget()
	}
	m.state.Store(&s)
	err = m.journals(func(prefix string, n uint64) error {
		if prefix != roomFile && n <= s.Journal {
			m.queue = append(m.queue, n)
		}
		return nil
	})
	if slices.Sort(m.queue); err != nil {
		return err
	}
	return m.checkTree()
}

// checkTree forgets the state if its tree is gone or is another directory.
func (m *Mirror) checkTree() error {
	id, err := identify(m.tree())
	if s := m.state.Load(); err == nil && s != nil && s.Tree != id {
		return m.forget()
	}
	return err
}

// save makes a state durable; nil: that there is none.
func (m *Mirror) save(s *stored) error {
	name := filepath.Join(m.cfg.Dir, stateFile)
	m.unsure = true
	if s == nil {
		if err := os.Remove(name); err != nil && !missing(err) {
			return err
		}
		if err := durable.SyncDir(m.cfg.Dir); err != nil && !missing(err) {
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
	m.unsure = false
	m.state.Store(s)
	return nil
}

// forget leaves the mirror without a whole state. The next round compares all files.
func (m *Mirror) forget() error {
	m.state.Store(nil)
	m.queue = nil
	return m.save(nil)
}

// tidy removes the journals that are not committed.
func (m *Mirror) tidy() error {
	if m.unsure {
		if err := m.save(m.state.Load()); err != nil {
			return err
		}
	}
	return m.journals(func(prefix string, n uint64) error {
		if slices.Contains(m.queue, n) {
			return nil
		}
		return os.Remove(m.file(prefix, n))
	})
}

// settle applies the queued journals, unless the tree rests.
func (m *Mirror) settle(ctx context.Context) error {
	if m.resting() != nil {
		return nil
	}
	if err := m.checkTree(); err != nil {
		return m.explain("open the mirror", err)
	}
	for len(m.queue) > 0 {
		err := m.apply(ctx, m.queue[0])
		if errors.Is(err, errBroken) {
			err = errors.Join(fmt.Errorf("%w; the next round repairs it", err), m.forget())
		}
		if err != nil {
			return m.explain("apply a journal", err)
		}
		m.queue = m.queue[1:]
	}
	return nil
}

// apply applies a journal, flushes the tree, and removes the journal. It may be interrupted at any point.
func (m *Mirror) apply(ctx context.Context, n uint64) error {
	name, early := m.file(journalFile, n), true
	f, err := os.Open(name)
	if missing(err) {
		name, early = m.file(linksFile, n), false
		f, err = os.Open(name)
	}
	if missing(err) { // an earlier call has failed after it removed the journal
		return durable.SyncDir(m.cfg.Dir)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	a, err := newApplier(m.tree(), m.state.Load().Owner)
	if err != nil {
		return err
	}
	defer a.close()
	if a.strict, m.intact = m.intact == n, 0; !a.strict {
		if err := m.replay(ctx, f, "check", func(op) error { return nil }); err != nil {
			return err
		}
	}
	if err := os.Remove(m.file(roomFile, n)); err != nil && !missing(err) {
		return err
	}
	links := false
	if early {
		if err := m.replay(ctx, f, "early", func(o op) error { links = links || o.Kind == opLink; return a.early(o) }); err != nil {
			return err
		}
	}
	if links {
		if err := m.do("flush early", func() error { return unix.Syncfs(int(f.Fd())) }); err != nil {
			return err
		}
		if err := m.do("mark", func() error { return os.Rename(name, m.file(linksFile, n)) }); err != nil {
			return err
		}
		name = m.file(linksFile, n)
	}
	if links || !early {
		if err := durable.SyncDir(m.cfg.Dir); err != nil {
			return err
		}
	}
	if err := m.replay(ctx, f, "late", a.late); err != nil {
		return err
	}
	if err := m.do("flush", func() error { return unix.Syncfs(int(f.Fd())) }); err != nil {
		return err
	}
	if err := m.do("drop", func() error { return os.Remove(name) }); err != nil {
		return err
	}
	return m.do("flush drop", func() error { return durable.SyncDir(m.cfg.Dir) })
}

// do runs one step of a commit or an apply.
func (m *Mirror) do(step string, f func() error) error {
	if err := m.step(step); err != nil {
		return err
	}
	return f()
}

// replay calls f with the ops of a journal. It returns errBroken if the journal's content is invalid.
func (m *Mirror) replay(ctx context.Context, journal *os.File, step string, f func(op) error) error {
	if _, err := journal.Seek(0, 0); err != nil {
		return err
	}
	var failed error
	err := readOps(journal, func(o op) error {
		if failed = context.Cause(ctx); failed == nil {
			failed = m.do(step, func() error { return f(o) })
		}
		return failed
	})
	if _, unreadable := errors.AsType[*fs.PathError](err); err != nil && failed == nil && !unreadable {
		return fmt.Errorf("%w: %s: %w", errBroken, filepath.Base(journal.Name()), err)
	}
	return err
}
