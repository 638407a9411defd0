//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestMirrorReproducesTheWholeDirectoryTree(t *testing.T) {
	p := tempPair(t)
	if _, _, _, err := p.LockForReading(t.Context()); !errors.Is(err, ErrNoState) {
		t.Errorf("Rest of a new mirror: %v", err)
	}
	p.write(t, "caf\xe9/with\nline", noise(300_000, 1))
	p.write(t, "closed/file", []byte("read only"))
	p.patch(t, "sparse", 5<<30, []byte("far"))
	_ = unix.Setxattr(p.path("closed/file"), "user.a", []byte("b"), 0)
	must(t, os.Link(p.path("closed/file"), p.path("link")), os.Symlink("/etc", p.path("out")), unix.Mkfifo(p.path("pipe"), 0o600),
		os.Chmod(p.path("closed/file"), 0o400), os.Chmod(p.path("closed"), 0o500))
	begun := time.Now()
	st := p.sync(t)
	if done, total := p.Progress(); st.Serial != 1 || st.Taken.Before(begun) || st.Pause == 0 || st.Bytes < 300_000 || done != st.Bytes || total != st.Bytes {
		t.Errorf("%+v, %d of %d", st, done, total)
	}
	if n := used(t, filepath.Join(p.to, "sparse")); n > 1<<20 {
		t.Errorf("a sparse file takes %d bytes", n)
	}
	must(t, os.Chmod(p.path("closed"), 0o700), os.Rename(p.path("sparse"), p.path("closed/sparse")), os.Chmod(p.path("closed"), 0o500))
	_ = unix.Removexattr(p.path("closed/file"), "user.a")
	st = p.sync(t)
	p.reopen(t)
	if again, _ := p.State(); again != st {
		t.Errorf("%+v after a restart, want %+v", again, st)
	}
	only(t, p.holder.Dir)
}

// only fails if a mirror has more than its tree and its state.
func only(t testing.TB, dir string) {
	t.Helper()
	if list, err := os.ReadDir(dir); err != nil || len(list) != 2 {
		t.Errorf("the mirror has %v, %v", list, err)
	}
}

func TestMirrorMapsTheVolumeOwnersFilesToTheRequestedOwner(t *testing.T) {
	needRoot(t)
	p := memoryPair(t)
	p.write(t, "own", noise(200_000, 1))
	p.write(t, "other", nil)
	must(t, os.Chown(p.from, 100, 100), os.Chown(p.path("own"), 100, 100), os.Chown(p.path("other"), 7, 8))
	for i, owner := range []Owner{{200, 201}, {300, 301}} {
		p.ask.Owner = &owner
		if st := p.sync(t); st.Owner != owner || i > 0 && st.Received > 0 {
			t.Errorf("%+v", st)
		}
		for name, want := range map[string]Owner{".": owner, "own": owner, "other": {7, 8}} {
			var st syscall.Stat_t
			if must(t, syscall.Stat(filepath.Join(p.to, name), &st)); want != (Owner{int(st.Uid), int(st.Gid)}) {
				t.Errorf("%s belongs to %d:%d, want %v", name, st.Uid, st.Gid, want)
			}
		}
	}
}

func TestSyncWithoutChangesReadsNothing(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "dir/db", noise(3<<20, 1))
	must(t, os.Link(p.path("dir/db"), p.path("z")), os.Symlink("dir", p.path("link")), os.Chtimes(p.path("z"), time.Time{}, time.Now().Add(time.Hour)))
	p.sync(t)
	must(t, os.Link(p.path("dir/db"), p.path("a"))) // comes before the name that has the content
	settle(t)
	first := p.sync(t)
	p.sync(t)
	p.sync(t) // the home has noted that the holder has all
	ledger := filepath.Join(p.sender.cfg.Work, mirrorIndexPrefix+p.sender.boot)
	before, err := os.ReadFile(ledger)
	must(t, err)
	pauses, _ := p.paused()
	read := p.sender.bytesRead.Load()
	st := p.sync(t)
	if n, _ := p.paused(); n != 2 || pauses != 2 || st.Pause != 0 || first.Received+st.Received != 0 || !st.Taken.After(first.Taken) || st.Bytes != first.Bytes {
		t.Errorf("%d pauses; %+v after %+v", n, st, first)
	}
	if n := p.sender.bytesRead.Load() - read; n != 0 && !onTmpfs(t, p.from) {
		t.Errorf("%d bytes were read", n)
	}
	if after, _ := os.ReadFile(ledger); !bytes.Equal(before, after) {
		t.Error("the ledger was written")
	}
}

func onTmpfs(t testing.TB, dir string) bool {
	tree, err := openTree(dir)
	must(t, err)
	defer tree.root.Close()
	return tree.volatile
}

// Each change is made between rounds and just before the pause.
func TestMirrorDetectsChangesThatKeepSizeAndMtime(t *testing.T) { hiddenChanges(t, memoryPair(t), 4) }

// hiddenChanges tries the first so many kinds of change.
func hiddenChanges(t *testing.T, p *pair, kinds int) {
	const size = chunkSize + 20*blockSize
	p.write(t, "db", noise(20*blockSize, 1))
	p.patch(t, "db", chunkSize, noise(20*blockSize, 2))
	f, err := os.OpenFile(p.path("db"), os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	mem, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(mem)
	p.set(func(c *SnapshotOptions) {
		c.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
			p.before()
			return workload.Pause{Resume: func() error { return nil }}, nil
		}
	})
	p.sync(t)
	n := byte(0)
	for _, c := range []struct {
		name   string
		change func()
	}{
		{"a write to a dirty mapped page", func() { mem[5]++ }},
		{"equal size and mtime", func() {
			info, _ := f.Stat()
			p.patch(t, "db", chunkSize+7, []byte{n})
			_ = os.Chtimes(f.Name(), time.Time{}, info.ModTime())
		}},
		{"truncation and regrowth", func() { _, _ = f.Truncate(size-int64(n)*blockSize-9), f.Truncate(size) }},
		{"a hole", func() { _ = punchHole(f, int64(n)*blockSize, blockSize) }},
	}[:kinds] {
		t.Log(c.name)
		for _, atPause := range []bool{true, false, false} {
			change := func() { n++; c.change() }
			if p.before = func() {}; atPause {
				p.before = change
			}
			change()
			settle(t)
			if st := p.sync(t); st.Received > 2*blockSize {
				t.Errorf("%d bytes were sent", st.Received)
			}
		}
	}
}

// A file that a live pass cannot open does not fail the round. Here a writer holds a lease on it, as Samba does.
func TestUnreadableFileIsRetriedInTheFinalPass(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", []byte("rows"))
	f, err := os.OpenFile(p.path("db"), os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Log("no lease:", err)
	}
	p.before = func() { f.Close() }
	p.sync(t)
}

// meanwhile calls f before the first large write.
type meanwhile struct {
	http.ResponseWriter
	f func()
}

func (m meanwhile) Write(b []byte) (int, error) {
	if len(b) >= blockSize {
		m.f()
	}
	return m.ResponseWriter.Write(b)
}

// The last pass has read "a" when a writer that nobody has paused changes a later entry.
func TestMirrorSyncFailsIfFilesChangeDuringItsFinalPass(t *testing.T) {
	for name, change := range map[string]func(*pair){
		"write":  func(p *pair) { p.patch(t, "dir/b", 0, []byte("late")) },
		"remove": func(p *pair) { os.Remove(p.path("dir/b")) },
	} {
		p := memoryPair(t)
		p.write(t, "a", nil)
		p.write(t, "dir/b", nil)
		p.sync(t)
		old := describe(t, p.from)
		p.write(t, "a", noise(1<<20, 1))
		late := sync.OnceFunc(func() { settle(t); change(p) })
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.sender.Serve(meanwhile{w, late}, r, SnapshotOptions{}) }))
		_, err := p.UpdateFromSource(t.Context(), UpdateConfig{Client: srv.Client(), URL: srv.URL})
		if srv.Close(); err == nil || !strings.Contains(err.Error(), "not paused") {
			t.Fatalf("%s: %v", name, err)
		}
		p.holds(t, old)
		p.sync(t)
	}
}

func TestMirrorUpdatesAreAppliedOnlyAfterReadersReleaseTheirLocks(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", noise(200_000, 1))
	first, old := p.sync(t), describe(t, p.from)
	tree, st, release, err := p.LockForReading(t.Context())
	must(t, err)
	for i := range 3 {
		p.patch(t, "db", int64(i)*blockSize, []byte("new"))
		must(t, os.Link(p.path("db"), p.path(fmt.Sprint(i))))
		_, err := p.try()
		must(t, err)
	}
	_, second, releaseSecond, err := p.LockForReading(t.Context())
	must(t, err)
	if now, _ := p.State(); st != first || second != first || now.Serial != 4 {
		t.Errorf("resting at %+v and %+v; the state is %+v", st, second, now)
	}
	release()
	release()
	p.sender.Close()
	_, _ = p.try() // applies nothing: the second one still rests
	equal(t, old, describe(t, tree))
	releaseSecond()
	p.reopen(t)
	p.holds(t, describe(t, p.from))
	only(t, p.holder.Dir)
}

// The tree cannot be listed while journals wait for it.
func TestSyncListsAMirrorsFilesOnlyAfterEarlierSyncsAreApplied(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", []byte("one"))
	p.sync(t)
	_, _, release, err := p.LockForReading(t.Context())
	must(t, err)
	p.write(t, "db", []byte("two"))
	_, err = p.try()
	must(t, err, os.RemoveAll(p.sender.cfg.Work))
	p.write(t, "db", []byte("one"))
	time.AfterFunc(100*time.Millisecond, release) // a listing before this would find "one", and the journal would leave "two"
	p.sync(t)
}

func TestMirrorInAnUnknownStateReceivesOnlyTheBlocksThatDiffer(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "dir/db", noise(3<<20, 1))
	must(t, os.Link(p.path("dir/db"), p.path("a")), os.Link(p.path("a"), p.path("z")))
	client := p.ask.Client
	p.ask.Client = cutAfter(client, 2<<20)
	if _, err := p.try(); err == nil {
		t.Fatal("a round on a broken connection has worked")
	}
	if _, ok := p.State(); ok {
		t.Error("half a round is a whole state")
	}
	p.ask.Client = client
	if st := p.sync(t); st.Received > 3<<19 {
		t.Errorf("%d bytes after an interrupted first round", st.Received)
	}
	p.idle()
	p.sender.boot = "another"
	p.patch(t, "a", 1<<20, []byte("new"))
	if st := p.sync(t); st.Received != blockSize {
		t.Errorf("%d bytes after a boot of the home", st.Received)
	}
}

func TestMirrorDiscardsItsSyncStateIfItsDirectoryWasRemoved(t *testing.T) {
	p := tempPair(t)
	p.write(t, "db", []byte("one"))
	for _, replaced := range []bool{false, true} {
		p.sync(t)
		settle(t)
		if must(t, p.Mirror.Close(), os.RemoveAll(p.to)); replaced {
			must(t, os.Mkdir(p.to, 0o700))
		}
		p.reopen(t)
		if _, ok := p.State(); ok {
			t.Errorf("a state without its tree; replaced: %v", replaced)
		}
	}
	p.sync(t)
}

func TestDamagedMirrorIsInvalidatedAndRepaired(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", noise(200_000, 1))
	p.sync(t)
	broken := func(err error) {
		t.Helper()
		if _, ok := p.State(); ok || !errors.Is(err, errBroken) {
			t.Fatalf("whole: %v; %v", ok, err)
		}
		p.sync(t)
	}
	must(t, os.Remove(filepath.Join(p.to, "db")))
	p.patch(t, "db", 0, []byte("new"))
	_, err := p.try()
	broken(err)

	_, _, _, err = p.LockForReading(t.Context())
	p.patch(t, "db", 0, []byte("newer"))
	_, queued := p.try()
	must(t, err, queued)
	journal := p.journalPath(journalFile, p.queuedJournals[0])
	b, err := os.ReadFile(journal)
	must(t, err)
	b[len(b)/2]++
	must(t, os.WriteFile(journal, b, 0o600))
	p.reopen(t)
	_, _, _, err = p.LockForReading(t.Context())
	broken(err)
}

func TestEmptiedVolumeDoesNotOverwriteItsMirror(t *testing.T) {
	p := memoryPair(t)
	p.ask.Volumes = []string{"volumes/data/", "volumes/never"}
	p.write(t, "volumes/data/db", []byte("rows"))
	p.sync(t)
	old := describe(t, p.from)
	refused := func(when string) {
		t.Helper()
		_, err := p.try()
		if e, ok := errors.AsType[*EmptiedError](err); !ok || e.Volume != "volumes/data" {
			t.Fatalf("%s: %v", when, err)
		}
		p.holds(t, old)
		only(t, p.holder.Dir)
	}
	p.write(t, "other", nil)
	p.before = func() { os.Remove(p.path("volumes/data/db")) }
	refused("emptied before the pause")
	refused("empty")
	must(t, os.RemoveAll(p.path("volumes")), os.RemoveAll(p.sender.cfg.Work))
	refused("missing at a new home")
	if n, _ := p.paused(); n != 2 {
		t.Errorf("%d pauses", n)
	}
	p.write(t, "volumes/data/new", nil)
	p.sync(t)
	must(t, os.RemoveAll(p.from))
	if _, err := p.try(); !errors.Is(err, ErrNoSource) {
		t.Errorf("without a tree: %v", err)
	}
}

func TestMirrorEmptiesAVolumeOnlyIfItsDirectoryExists(t *testing.T) {
	for name, happen := range map[string]func(p *pair, empty func()){
		"before the round": func(_ *pair, empty func()) { empty() },
		"during the round": func(p *pair, empty func()) { p.write(t, "data/db", []byte("more rows")); p.before = empty },
		"with a new index": func(p *pair, empty func()) { empty(); os.RemoveAll(p.sender.cfg.Work) },
	} {
		for _, removed := range []string{"spool/job", "spool"} {
			t.Run(name+" "+removed, func(t *testing.T) {
				p := memoryPair(t)
				p.ask.Volumes = []string{"data", "spool"}
				p.write(t, "data/db", []byte("rows"))
				p.write(t, "spool/job", nil)
				p.sync(t)
				old := describe(t, p.from)

				happen(p, func() { os.RemoveAll(p.path(removed)) })
				if removed != "spool" {
					p.sync(t)
					return
				}
				for range 2 {
					p.try()
					if _, err := os.Stat(filepath.Join(p.holder.Dir, Data, "spool/job")); err != nil {
						t.Errorf("the mirror had %v: %v", old, err)
					}
				}
			})
		}
	}
}

func TestMirrorIsUnchangedIfPausingTheAppFails(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", noise(200_000, 1))
	p.sync(t)
	old, good := describe(t, p.from), p.capture
	p.patch(t, "db", 0, []byte("new"))
	for _, c := range []struct {
		name            string
		limit, slow     time.Duration
		refusal, broken error
		pauses          int
		want            string // "": a PauseError
	}{
		{name: "predicted", limit: time.Nanosecond},
		{name: "too slow", limit: 200 * time.Millisecond, slow: 200 * time.Millisecond, pauses: 1},
		{name: "refused", limit: time.Minute, refusal: errors.New("no freezer"), want: "no freezer"},
		{name: "thawed", limit: time.Minute, broken: errors.New("thawed early"), pauses: 1, want: "thawed early"},
	} {
		paused, resumed := 0, 0
		p.set(func(to *SnapshotOptions) {
			to.MaxPause = c.limit
			to.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
				if c.refusal == nil {
					paused++
				}
				<-time.After(c.slow)
				return workload.Pause{Resume: func() error { resumed++; return c.broken }}, c.refusal
			}
		})
		_, err := p.try()
		p.idle()
		e, late := errors.AsType[*PauseError](err)
		if err == nil || late != (c.want == "") || late && (e.Limit != c.limit || e.Needed < c.limit) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
		if paused > c.pauses || resumed != paused { // a slow machine may predict what a fast one tries
			t.Errorf("%s: paused %d times and resumed %d times", c.name, paused, resumed)
		}
		p.holds(t, old)
	}
	p.set(func(c *SnapshotOptions) { *c = good })
	p.sync(t)
	p.set(func(c *SnapshotOptions) { c.Pause = nil })
	p.patch(t, "db", blockSize, []byte("stopped"))
	p.sync(t)
}

// answering returns a UpdateConfig whose home answers with these bytes.
func answering(status int, body []byte) UpdateConfig {
	return UpdateConfig{URL: "http://home", Client: &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
		_, _ = io.Copy(io.Discard, q.Body)
		return &http.Response{StatusCode: status, Body: io.NopCloser(bytes.NewReader(body)), Request: q}, q.Body.Close()
	})}}
}

func TestMirrorReportsARefusalAndAnUnresponsiveSource(t *testing.T) {
	p := tempPair(t)
	if _, err := p.UpdateFromSource(t.Context(), answering(http.StatusNotFound, []byte("no such copy\n"))); err == nil ||
		!strings.HasSuffix(err.Error(), "no such copy") {
		t.Errorf("a refusal: %v", err)
	}
	p.holder.Stall = 20 * time.Millisecond
	p.reopen(t)
	p.set(func(c *SnapshotOptions) {
		c.Pause = func(ctx context.Context, _ time.Duration) (workload.Pause, error) {
			<-ctx.Done()
			return workload.Pause{}, ctx.Err()
		}
	})
	if _, err := p.try(); !errors.Is(err, errStalled) {
		t.Errorf("a silent home: %v", err)
	}
}

// A holder that has vanished during a round does not block its successor.
func TestNewSyncCancelsThePreviousOne(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", noise(8<<20, 1)) // more than the 4 MiB that HTTP/2 lets a stream buffer
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.sender.Serve(w, r, SnapshotOptions{}) }))
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	p.ask = UpdateConfig{Client: srv.Client(), URL: srv.URL}
	unread, err := postToHome(t.Context(), p.ask, nil, http.Header{},
		bytes.NewReader(stream(t, op{Kind: opHello, Hello: &helloMessage{Key: make([]byte, keySize)}})))
	must(t, err)
	defer unread.Close()
	p.sync(t)
}

// stream returns ops in their wire format, with opEnd.
func stream(t testing.TB, list ...op) []byte {
	var b bytes.Buffer
	w := newOpWriter(&b)
	for _, o := range append(list, op{Kind: opEnd}) {
		must(t, w.send(o))
	}
	return b.Bytes()
}

func TestMalformedSyncStreamLeavesTheMirrorUnchanged(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", []byte("rows"))
	p.sync(t)
	remove, result := op{Kind: opRemove, Path: []byte("db")}, op{Kind: opResult, Result: &roundResult{Token: []byte("t")}}
	for name, body := range map[string][]byte{
		"no result":       stream(t, remove),
		"wrong checksum":  bytes.Replace(stream(t, remove, result), []byte("db"), []byte("dc"), 1),
		"bad path":        stream(t, remove, op{Kind: opDir, Path: []byte("a/../b")}, result),
		"unclosed file":   stream(t, op{Kind: opFile, Path: []byte("db")}, result),
		"data beyond end": stream(t, op{Kind: opFile, Path: []byte("db")}, op{Kind: opData, N: 1, data: []byte("x")}, op{Kind: opClose}, result),
		"unknown op":      stream(t, remove, op{Kind: 99}, result),
	} {
		if _, err := p.UpdateFromSource(t.Context(), answering(http.StatusOK, body)); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
		p.holds(t, describe(t, p.from))
	}
}
