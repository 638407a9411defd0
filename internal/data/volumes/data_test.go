//go:build linux

package volumes

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDataPreparationStepsBeforeAStart(t *testing.T) {
	data := func(id uint64, origin state.DataOrigin) state.Data {
		return state.Data{ID: id, Origin: origin}
	}
	for _, c := range []struct {
		name    string
		want    state.Data
		held    uint64
		brought bool
		step    dataPrepStep
	}{
		{"no volumes", state.Data{}, 7, false, stepNone},
		{"the same data", data(7, state.DataMoved), 7, false, stepNone},
		{"first data", data(7, state.DataFound), 0, false, stepAdopt},
		{"volumes declared anew", data(9, state.DataFound), 7, false, stepAdopt},
		{"begins empty", data(9, state.DataEmpty), 7, false, stepClear},
		{"begins empty, nothing known", data(9, state.DataEmpty), 0, false, stepClear},
		{"came with it", data(9, state.DataMoved), 7, true, stepInstall},
		{"it did not come", data(9, state.DataMoved), 7, false, stepDataLost},
		{"placed, and a crash before that was noted", data(9, state.DataMoved), 9, true, stepInstall},
	} {
		if got := nextDataPrepStep(state.Assignment{Data: c.want}, c.held, c.brought); got != c.step {
			t.Errorf("%s: step %d, want %d", c.name, got, c.step)
		}
	}
}

// net is some hosts whose keepers reach each other.
type net struct {
	t     *testing.T
	hosts map[string]*host
	where map[string]string // of the data of db/0, as the leader has it
}

type host struct {
	*Manager
	name    string
	apps    string
	url     string
	changed chan struct{}
	stop    func()
	broken  atomic.Bool   // it aborts every request
	asked   chan struct{} // signals a request while broken
}

var db = workload.CopyID{App: "db"}

func newNet(t *testing.T, names ...string) *net {
	n := &net{t: t, hosts: map[string]*host{}, where: map[string]string{}}
	for _, name := range names {
		h := &host{name: name, apps: filepath.Join(t.TempDir(), "apps"), changed: make(chan struct{}, 1), asked: make(chan struct{}, 1)}
		n.hosts[name] = h
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			part := strings.Split(r.URL.Path, "/") // /FROM-WHOM/ID/what
			id, _ := strconv.ParseUint(part[2], 10, 64)
			if h.broken.Load() {
				select {
				case h.asked <- struct{}{}:
				default:
				}
				panic(http.ErrAbortHandler)
			}
			serve, err := h.OutgoingTransferHandler(r.Context(), part[1], id)
			if err != nil {
				http.Error(w, err.Error(), http.StatusForbidden)
				return
			}
			serve.ServeHTTP(w, r)
		}))
		h.url = srv.URL
		t.Cleanup(srv.Close)
		n.start(h)
	}
	return n
}

// start starts a new Manager on a host.
func (n *net) start(h *host) {
	n.t.Helper()
	client := &http.Client{Transport: &http.Transport{}}
	k, err := New(Config{
		Host: h.name, Dir: filepath.Join(h.apps, DirName), Dirs: DefaultDirLayout{h.apps, removed.Open(h.apps)},
		Source: func(from string, id uint64) (*http.Client, string, error) {
			return client, n.hosts[from].url + "/" + h.name + "/" + strconv.FormatUint(id, 10), nil
		},
		Where: func(context.Context, string) ([]topology.CopyData, bool, error) {
			return []topology.CopyData{{Copy: db.String(), Host: n.where["db"]}}, true, nil
		},
		Removed: removed.Open(h.apps),
		Purge:   func(ctx context.Context, id workload.CopyID) error { return h.cfg.Dirs.ReplaceDir(ctx, id, "") },
		Earlier: func(workload.CopyID, uint64, func() error) error { return nil },
		Retired: func(workload.CopyID, func() error) error { return nil }, HasFiles: func(workload.CopyID) bool { return false },
		Usage: func(workload.CopyID) Usage { return Usage{} },
		Runs:  func(state.Placement) bool { return false },
		Changed: func() {
			select {
			case h.changed <- struct{}{}:
			default:
			}
		},
		Logger: slog.New(slog.NewTextHandler(n.t.Output(), nil)),
	})
	if err != nil {
		n.t.Fatal(err)
	}
	h.Manager = k
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- k.Run(ctx) }()
	h.stop = func() {
		h.stop = func() {}
		cancel()
		<-ended
		client.CloseIdleConnections()
	}
	n.t.Cleanup(func() { h.stop() })
}

func (h *host) file(t *testing.T) string { return filepath.Join(h.apps, "db/0/state/file") }

func (h *host) has(t *testing.T, want string) {
	t.Helper()
	b, err := os.ReadFile(h.file(t))
	if string(b) != want {
		t.Errorf("host %s has %q (%v), want %q", h.name, b, err, want)
	}
}

func (h *host) put(t *testing.T, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(h.file(t)), 0o755), os.WriteFile(h.file(t), []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// until waits for a report about a transfer.
func (h *host) until(t *testing.T, id uint64, ok func(state.TransferObs) bool) {
	t.Helper()
	late := time.After(waittest.Timeout)
	for {
		for _, r := range h.IncomingTransfers() {
			if r.ID == id && ok(r.TransferObs) {
				return
			}
		}
		select {
		case <-h.changed:
		case <-late:
			t.Fatalf("not in time: %+v", h.IncomingTransfers())
		}
	}
}

func synced(o state.TransferObs) bool { return o.Synced }
func done(o state.TransferObs) bool   { return o.Done }

// slice returns the assignments of a host.
func slice(data state.Data, orders ...state.TransferOrder) state.HostAssignments {
	s := state.HostAssignments{Transfers: orders}
	if data.ID != 0 {
		s.Assignments = []state.Assignment{{Placement: state.Placement{App: "db"}, Data: data}}
	}
	return s
}

func order(id uint64, from, to string, final bool) state.TransferOrder {
	return state.TransferOrder{App: "db", Transfer: state.Transfer{ID: id, From: from, To: to, Final: final}}
}

// move takes the data of db/0 from one host to another, which then has it.
func (n *net) move(id uint64, has state.Data, from, to *host, last string) state.Data {
	n.t.Helper()
	o := order(id, from.name, to.name, false)
	from.SetAssignments(slice(has, o))
	to.SetAssignments(slice(state.Data{}, o))
	to.until(n.t, id, synced)
	// Run writes the note that tidy needs, and the transfer does not wait for Run.
	waittest.Until(n.t, "host "+from.name+" notes the transfer", func() bool { return exists(from.cfg.copyFilePath(db, sentSuffix)) })
	from.put(n.t, last) // the copy's last write
	o.Final = true
	from.SetAssignments(slice(has, o))
	to.SetAssignments(slice(state.Data{}, o))
	to.until(n.t, id, done)
	moved := state.Data{ID: id, Origin: state.DataMoved}
	n.where["db"] = to.name
	from.SetAssignments(slice(state.Data{}))
	to.SetAssignments(slice(moved))
	if err := to.PrepareCopyData(context.Background(), db, moved); err != nil {
		n.t.Fatal(err)
	}
	to.has(n.t, last)
	return moved
}

func TestDataMovesToAnotherHostAndBack(t *testing.T) {
	n := newNet(t, "a", "b")
	a, b := n.hosts["a"], n.hosts["b"]
	first := state.Data{ID: 5}
	a.put(t, "one")
	if err := a.PrepareCopyData(t.Context(), db, first); err != nil {
		t.Fatal(err)
	}
	a.has(t, "one")
	there := n.move(10, first, a, b, "two")
	b.put(t, "three")
	// The old directory of a, which nobody has removed yet, does not come back.
	n.move(20, there, b, a, "four")
	for _, h := range n.hosts {
		if list, _ := os.ReadDir(filepath.Join(h.apps, DirName, incomingDir)); len(list) > 0 {
			t.Errorf("host %s keeps %v", h.name, list)
		}
	}
	b.cleanUpTransfers(t.Context())
	if _, err := os.Stat(b.file(t)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory that the copy had is still there: %v", err)
	}
	if kept := removed.Open(b.apps).List(); len(kept) != 1 {
		t.Errorf("kept for some days: %+v", kept)
	}
	a.cleanUpTransfers(t.Context())
	a.has(t, "four")
}

// If its moved data is missing, a copy starts neither on older data nor empty.
func TestCopyWithMissingDataDoesNotStartEmpty(t *testing.T) {
	n := newNet(t, "a")
	a := n.hosts["a"]
	a.put(t, "old")
	err := a.PrepareCopyData(t.Context(), db, state.Data{ID: 10, Origin: state.DataMoved})
	if !errors.As(err, new(*workload.StartError)) || !strings.Contains(err.Error(), "its data is") || strings.Contains(err.Error(), "--empty") {
		t.Errorf("got %v", err)
	}
	if err := a.PrepareCopyData(t.Context(), db, state.Data{ID: 11, Origin: state.DataEmpty}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(a.file(t)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it begins with a file: %v", err)
	}
	a.put(t, "new")
	if err := a.PrepareCopyData(t.Context(), db, state.Data{ID: 11, Origin: state.DataEmpty}); err != nil {
		t.Fatal(err)
	}
	a.has(t, "new")
}

func TestDataIsServedOnlyToTheTransferDestination(t *testing.T) {
	n := newNet(t, "a", "b", "c")
	a := n.hosts["a"]
	a.SetAssignments(slice(state.Data{ID: 5}, order(10, "a", "b", false)))
	if _, err := a.OutgoingTransferHandler(t.Context(), "b", 10); err != nil {
		t.Errorf("host b is refused: %v", err)
	}
	for _, c := range []struct {
		host string
		id   uint64
	}{{"c", 10}, {"b", 11}, {"a", 10}, {"", 0}} {
		if _, err := a.OutgoingTransferHandler(t.Context(), c.host, c.id); !errors.Is(err, ErrNotOrdered) {
			t.Errorf("host %q, transfer %d: %v", c.host, c.id, err)
		}
	}
}

// Both keepers restart in the middle of a transfer, and the source is unreachable for a while.
func TestTransferSurvivesRestartsOfBothAgents(t *testing.T) {
	n := newNet(t, "a", "b")
	a, b := n.hosts["a"], n.hosts["b"]
	a.put(t, "one")
	o, first := order(10, "a", "b", false), state.Data{ID: 5}
	a.SetAssignments(slice(first, o))
	a.broken.Store(true)
	b.SetAssignments(slice(state.Data{}, o))
	<-a.asked
	a.broken.Store(false)
	b.until(t, 10, func(o state.TransferObs) bool { return o.Synced && o.Why == "" })
	o.Final = true
	for _, h := range []*host{a, b} {
		h.stop()
		n.start(h)
	}
	a.SetAssignments(slice(first, o))
	b.SetAssignments(slice(state.Data{}, o))
	b.until(t, 10, done)
	b.stop()
	n.start(b)
	b.SetAssignments(slice(state.Data{}, o))
	b.until(t, 10, done)
	// The data is put in place even if the copy leaves the assignments before it starts.
	n.where["db"] = "b"
	b.SetAssignments(slice(state.Data{}))
	b.cleanUpTransfers(t.Context())
	b.has(t, "one")
}

// A copy that a lower count has removed has no assignment. A backup right after its restore must find the files all the same.
func TestMovedDataOfAScaledAwayCopyIsAvailableToMirrorAndBackup(t *testing.T) {
	key, moved := topology.CopyKey(db), state.Data{ID: 10, Origin: state.DataMoved}
	for name, after := range map[string]state.HostAssignments{
		"mirror": {Mirrors: []state.MirrorOrder{{Copy: key, Home: "b", Data: moved}}},
		"backup": {Backups: []state.BackupOrder{{Copy: key, Data: moved}}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNet(t, "a", "b")
			a, b := n.hosts["a"], n.hosts["b"]
			a.put(t, "one")
			o := order(moved.ID, "a", "b", true)
			a.SetAssignments(slice(state.Data{ID: 5}, o))
			b.SetAssignments(slice(state.Data{}, o))
			b.until(t, moved.ID, done)

			b.stop() // the periodic cleanup would install the data too, but later
			b.SetAssignments(after)
			b.installArrivedTransfers(t.Context(), after)
			b.has(t, "one")
		})
	}
}

// A transfer that ends before the copy has moved leaves nothing.
func TestCancelledTransferLeavesNoFiles(t *testing.T) {
	n := newNet(t, "a", "b")
	a, b := n.hosts["a"], n.hosts["b"]
	a.put(t, "one")
	n.where["db"] = "a"
	for _, final := range []bool{false, true} {
		o := order(10, "a", "b", final)
		a.SetAssignments(slice(state.Data{ID: 5}, o))
		b.SetAssignments(slice(state.Data{}, o))
		if b.until(t, 10, synced); final {
			b.until(t, 10, done)
		}
		b.SetAssignments(slice(state.Data{}))
		b.stop() // either this Run or the next handles the assignments
		n.start(b)
		b.SetAssignments(slice(state.Data{}))
		b.cleanUpTransfers(t.Context())
		if list, _ := os.ReadDir(filepath.Join(b.apps, DirName, incomingDir)); len(list) > 0 {
			t.Errorf("final %t: %v is left", final, list)
		}
		a.has(t, "one")
	}
}

func TestTransferDetectsWhenTheFinalSyncCanBegin(t *testing.T) {
	for _, c := range []struct {
		passes           int
		took             time.Duration
		received, before int64
		want             bool
	}{
		{1, time.Second, 1 << 20, -1, true},       // the last one will be as quick
		{1, time.Hour, 1 << 40, -1, false},        // much was written meanwhile
		{2, time.Minute, 1 << 30, 1 << 40, false}, // the passes shrink
		{3, time.Minute, 1 << 30, 1 << 30, true},  // they do not shrink
		{maxPasses, time.Minute, 1 << 30, 1 << 40, true},
	} {
		if got := isReadyForLastPass(c.passes, c.took, c.received, c.before); got != c.want {
			t.Errorf("%+v: %t", c, got)
		}
	}
}

// A transfer is given up after a lasting error, not for a restart of an agent.
func TestOnlyPersistentTransferErrorsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := &Manager{cfg: Config{Host: "b", Changed: func() {}}, log: slog.New(slog.DiscardHandler)}
		o := order(10, "a", "b", true)
		p := newInboundTransfer(k, transferRecord{}, o)
		p.retry = firstRetry
		for begun := time.Now(); time.Since(begun) < failureGrace; time.Sleep(p.handleFailure(o, errors.New("connection refused"))) {
			if why := p.report().Why; why != "" {
				t.Fatalf("after %v: %s", time.Since(begun), why)
			}
		}
		if p.handleFailure(o, errors.New("connection refused")); !strings.Contains(p.report().Why, "from host a: connection refused") {
			t.Errorf("it reports %q", p.report().Why)
		}
		p = newInboundTransfer(k, transferRecord{}, o)
		if p.handleFailure(o, &transfer.FreeSpaceError{Need: 5 << 30, Free: 1 << 20}); !strings.Contains(p.report().Why, "no room on the disk of host b") {
			t.Errorf("it reports %q", p.report().Why)
		}
	})
}

// A directory in the place of the note stands in for a disk that is full during the move.
func TestSourceIsCleanedUpAfterAFailedMetadataWrite(t *testing.T) {
	n := newNet(t, "a", "b")
	a, b, first := n.hosts["a"], n.hosts["b"], state.Data{ID: 5}
	a.put(t, "one")
	note := a.cfg.copyFilePath(db, sentSuffix)
	if err := errors.Join(a.PrepareCopyData(t.Context(), db, first), os.MkdirAll(note+"/x", 0o700)); err != nil {
		t.Fatal(err)
	}
	n.move(10, first, a, b, "two")
	waittest.For(t, "make room", func() error { return os.Rename(note, note+".gone") })
	waittest.Until(t, "the old directory is gone", func() bool {
		a.SetAssignments(slice(state.Data{}))
		a.cleanUpTransfers(t.Context())
		return !exists(a.file(t))
	})
}

func TestRestoreIsNotSuggestedForAClusterMember(t *testing.T) {
	for _, peers := range []bool{false, true} {
		member := state.Assignment{Placement: state.Placement{App: "db"}, Spec: intent.App{Ports: map[string]intent.Port{"pg": {Peers: peers}}}}
		k := Manager{assigned: state.HostAssignments{Assignments: []state.Assignment{member}, Backups: []state.BackupOrder{{Copy: member.Placement.Key()}}}}
		if r := k.missingDataRemedies(workload.CopyID{App: "db"}); strings.Contains(r.String(), "backup restore") == peers {
			t.Errorf("peers = %t%s", peers, r)
		}
	}
}
