package freeze

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// mesh is the authority of a mesh and its hosts' identities.
type mesh struct {
	trust.Authority
	t  testing.TB
	id string
}

func newMesh(t testing.TB, id string) mesh {
	t.Helper()
	a, err := trust.NewAuthority(id, "main")
	if err != nil {
		t.Fatal(err)
	}
	return mesh{a, t, id}
}

func (m mesh) host(name string) *trust.Identity {
	m.t.Helper()
	csr, key, err := trust.NewCSR(name)
	if err != nil {
		m.t.Fatal(err)
	}
	cert, err := m.Sign(csr, name, trust.RoleAgent)
	if err != nil {
		m.t.Fatal(err)
	}
	id, err := trust.NewIdentity(trust.Credentials{
		MeshID: m.id, MeshName: "main", Host: name, HostID: "id-" + name,
		Role: trust.RoleAgent, CertPEM: cert, KeyPEM: key, CAPEM: m.CertPEM,
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return id
}

// disk holds a Manager's stored records and the changes that it reported.
type disk struct {
	records [][]byte
	told    []string
	full    atomic.Bool
	revoked bool
}

func (d *disk) keeper(t testing.TB, id *trust.Identity, file string) *Manager {
	t.Helper()
	k, err := New(d.config(id, file))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func (d *disk) config(id *trust.Identity, file string) Config {
	return Config{
		Identity: id, File: file,
		Load: func() ([][]byte, error) { return d.records, nil },
		Save: func(r [][]byte) error {
			if d.full.Load() {
				return errors.New("disk full")
			}
			d.records = r
			return nil
		},
		Revoked:  func([]byte) bool { return d.revoked },
		Spread:   func([][]byte) {},
		OnChange: func(_, after *State) { d.told = append(d.told, show(after)) },
	}
}

func show(v *State) string {
	if !v.Frozen() {
		return fmt.Sprintf("thawed %d by %s", v.Thawed, v.By)
	}
	return fmt.Sprintf("frozen %d hard %v apps %v by %s", v.Epoch, v.AreAnyRestartsFrozen(), v.Apps(), v.By)
}

func (m mesh) thaw(t testing.TB, epoch uint64) []byte {
	t.Helper()
	b, err := SignThawRecord(m.Authority, epoch, "h9", "")
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestFreezeAndThawRecordsAreOrderedByEpoch(t *testing.T) {
	m := newMesh(t, "mesh-a")
	var d disk
	id := m.host("h1")
	k := d.keeper(t, id, "")
	expect := func(want string) {
		t.Helper()
		if got := show(k.FreezeState()); got != want {
			t.Fatalf("it is %s, want %s", got, want)
		}
	}
	freeze := func(hard bool, apps ...string) {
		t.Helper()
		if _, err := k.Freeze(apps, hard); err != nil {
			t.Fatal(err)
		}
	}
	expect("thawed 0 by ")
	freeze(false, "web")
	expect("frozen 1 hard false apps [web] by h1")
	if f, hard := k.FreezeState().IsAppFrozen("web"); !f || hard {
		t.Error("web is not held")
	}
	if f, _ := k.FreezeState().IsAppFrozen("db"); f {
		t.Error("db is held")
	}
	freeze(true, "db") // web stays frozen
	expect("frozen 2 hard true apps [db web] by h1")
	k = d.keeper(t, id, "")
	expect("frozen 2 hard true apps [db web] by h1")
	freeze(false)
	expect("frozen 3 hard true apps [] by h1")
	for _, epoch := range []uint64{1, 3} { // freeze beats thaw at equal epoch
		if err := k.Merge([][]byte{m.thaw(t, epoch)}); err != nil {
			t.Fatal(err)
		}
		if !k.FreezeState().Frozen() {
			t.Fatalf("a thaw of epoch %d ended a freeze of epoch 3", epoch)
		}
	}
	old := k.Records()
	if err := k.Merge([][]byte{m.thaw(t, 4)}); err != nil {
		t.Fatal(err)
	}
	expect("thawed 4 by h9")
	if err := k.Merge(old); err != nil { // heard again, or played back
		t.Fatal(err)
	}
	expect("thawed 4 by h9")
	freeze(false)
	expect("frozen 5 hard false apps [] by h1")

	d.full.Store(true)
	if err := k.Merge([][]byte{m.thaw(t, 9)}); err == nil {
		t.Error("a thaw is taken that is not on disk")
	}
	expect("frozen 5 hard false apps [] by h1")
}

// TestFreezeWorksOnAFullDisk: a freeze, by command or by gossip, needs no room on the disk. The Manager
// reports that the freeze is not stored, and stores it as soon as there is room.
func TestFreezeWorksOnAFullDisk(t *testing.T) {
	m := newMesh(t, "mesh-a")
	file := filepath.Join(t.TempDir(), "freeze")
	id, other := m.host("h1"), m.host("h2")
	synctest.Test(t, func(t *testing.T) {
		var d, far disk
		k := d.keeper(t, id, file)
		d.full.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- k.Run(ctx) }()
		if _, err := k.Freeze(nil, true); !errors.Is(err, errNotStored) || show(k.FreezeState()) != "frozen 1 hard true apps [] by h1" {
			t.Errorf("by hand: %s, %v", show(k.FreezeState()), err)
		}
		o := far.keeper(t, other, "")
		if err := errors.Join(o.Merge(k.Records())); err != nil {
			t.Error(err)
		}
		k.EnqueueGossipRecord(m.thaw(t, 3))
		synctest.Wait()
		if !k.FreezeState().Frozen() {
			t.Error("thawed by what is not on disk")
		}
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := k.Epoch(); got != 1 {
			t.Errorf("the file freezes again and again: epoch %d", got)
		}
		d.full.Store(false)
		time.Sleep(2 * saveRetryInterval)
		synctest.Wait()
		if _, err := os.Lstat(file); err == nil || len(d.records) == 0 {
			t.Errorf("there is room: %d records are stored; the file is gone: %v", len(d.records), err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		next := d.keeper(t, id, "")
		if !next.FreezeState().Frozen() {
			t.Error("the next life knows nothing of it")
		}
	})
}

// A holder of the gossip key, a host, a removed host or another mesh can neither end a freeze
// nor start one in another host's name.
func TestForgedFreezeRecordsAreRefused(t *testing.T) {
	m, other := newMesh(t, "mesh-a"), newMesh(t, "mesh-b")
	var d disk
	k := d.keeper(t, m.host("h1"), "")
	if _, err := k.Freeze(nil, false); err != nil {
		t.Fatal(err)
	}
	h2 := m.host("h2")
	record := func(id *trust.Identity, r Record) []byte {
		s, err := signFreeze(id, r)
		if err != nil {
			t.Fatal(err)
		}
		return s.encode()
	}
	hostThaw := func() []byte { // signed by a host as if it were the authority
		b, _ := SignThawRecord(other.Authority, 99, "h2", "")
		s := &SignedRecord{}
		*s = SignedRecord{body: b}
		return s.encode()
	}()
	mine := k.Records()[0]
	flipped := bytes.Clone(mine)
	flipped[len(flipped)-1] ^= 1
	foreign := record(other.host("h1"), Record{Epoch: 7})
	strangerThaw, _ := SignThawRecord(other.Authority, 99, "h2", "")
	for name, b := range map[string][]byte{
		"nothing": nil, "noise": []byte("freeze!"), "one bit": flipped, "more after it": append(bytes.Clone(mine), 0),
		"a freeze of another mesh": foreign, "a thaw of another mesh": strangerThaw, "a thaw by nobody": hostThaw,
		"an epoch beyond all": record(h2, Record{Epoch: maxEpoch}), "no epoch": record(h2, Record{}),
		"a host's thaw": record(h2, Record{Epoch: 9, Thaw: true}), "apps out of order": record(h2, Record{Epoch: 9, Apps: []string{"b", "a"}}),
		"too long": bytes.Repeat([]byte{0}, MaxRecord+1),
	} {
		before := show(k.FreezeState())
		if err := k.Merge([][]byte{b}); err == nil || show(k.FreezeState()) != before {
			t.Errorf("%s: taken: %v, %s", name, err, show(k.FreezeState()))
		}
	}
	d.revoked = true
	if err := k.Merge([][]byte{record(h2, Record{Epoch: 9})}); err == nil {
		t.Error("a host that was removed froze the mesh")
	}
}

// Hosts that have received the same records agree, in any order of delivery. A host that has
// shown a freeze does not act before a thaw of a higher epoch.
func TestFreezeRecordsConvergeInAnyOrder(t *testing.T) {
	m := newMesh(t, "mesh-a")
	ids := []*trust.Identity{m.host("h1"), m.host("h2"), m.host("h3")}
	apps := []string{"a", "b", "c"}
	for _, seed := range tiertest.Seeds(t, 300) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		var all []*SignedRecord
		var sets [3]recordSet
		shown := make([]map[string]uint64, 3) // by app, the highest epoch at which it was shown frozen
		for i := range shown {
			shown[i] = map[string]uint64{}
		}
		take := func(i int, r *SignedRecord) {
			sets[i], _ = sets[i].with(r)
			v := sets[i].view()
			for _, app := range apps {
				if f, _ := v.IsAppFrozen(app); f {
					for _, fr := range sets[i].freezes {
						if len(fr.Record.Apps) == 0 || slices.Contains(fr.Record.Apps, app) {
							shown[i][app] = max(shown[i][app], fr.Record.Epoch)
						}
					}
				} else if e := shown[i][app]; e > 0 && v.Thawed <= e {
					t.Fatalf("seed %d: host %d acts on %s, which it showed frozen at %d; thawed %d", seed, i, app, e, v.Thawed)
				}
			}
		}
		for range 12 {
			i := rnd.IntN(3)
			switch rnd.IntN(4) {
			case 0: // a leader thaws the freezes that it knows
				s, err := decodeRecord(ids[i], m.thaw(t, sets[i].epoch()+1))
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, s)
				take(i, s)
			case 1, 2:
				var some []string
				if rnd.IntN(2) == 0 {
					some = []string{apps[rnd.IntN(3)]}
				}
				s, err := signFreeze(ids[i], sets[i].nextFreeze(some, rnd.IntN(4) == 0, rnd.Int64N(3)))
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, s)
				take(i, s)
			default:
				if len(all) > 0 {
					take(i, all[rnd.IntN(len(all))])
				}
			}
		}
		want := ""
		for i := range sets {
			rnd.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
			for _, r := range append(all, all...) {
				take(i, r)
			}
			got := sets[i].digest()
			if want == "" {
				want = got
			}
			if got != want {
				t.Fatalf("seed %d: host %d knows something else than host 0", seed, i)
			}
		}
	}
}

func TestRequestFileFreezesTheMesh(t *testing.T) {
	m := newMesh(t, "mesh-a")
	file := filepath.Join(t.TempDir(), "freeze")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var d disk
	id := m.host("h1")
	write("")
	k := d.keeper(t, id, file) // before anything acts
	if got := show(k.FreezeState()); got != "frozen 1 hard false apps [] by h1" {
		t.Fatal(got)
	}
	synctest.Test(t, func(t *testing.T) {
		d := disk{}
		k := d.keeper(t, id, file)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- k.Run(ctx) }()
		write("--hard\nweb\n")
		time.Sleep(2 * pollEvery)
		if got := show(k.FreezeState()); got != "frozen 1 hard true apps [web] by h1" {
			t.Error(got)
		}
		if _, err := os.Lstat(file); err == nil {
			t.Error("the file is still there")
		}
		k.EnqueueGossipRecord(m.thaw(t, 8))
		synctest.Wait()
		if got := show(k.FreezeState()); got != "thawed 8 by h9" {
			t.Error(got)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A watched file freezes at once. A file that cannot be watched is polled.
func TestFreezeFileIsWatched(t *testing.T) {
	m := newMesh(t, "mesh-a")
	file, id := filepath.Join(t.TempDir(), "freeze"), m.host("h1")
	for name, fails := range map[string]bool{"watched": false, "cannot be watched": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := disk{}
				cfg := d.config(id, file)
				news := make(chan struct{})
				cfg.Watch = func(ctx context.Context, there func()) error {
					if fails {
						return errors.New("no inotify")
					}
					for {
						select {
						case <-news:
							there()
						case <-ctx.Done():
							return nil
						}
					}
				}
				k, err := New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() { done <- k.Run(ctx) }()
				synctest.Wait()
				if err := os.WriteFile(file, nil, 0o600); err != nil {
					t.Fatal(err)
				}
				if fails {
					time.Sleep(2 * pollEvery)
				} else {
					news <- struct{}{}
					synctest.Wait()
				}
				if got := show(k.FreezeState()); got != "frozen 1 hard false apps [] by h1" {
					t.Error(got)
				}
				cancel()
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestFreezeOfTooManyAppsIsRefused(t *testing.T) {
	m := newMesh(t, "mesh-a")
	var d disk
	k := d.keeper(t, m.host("h1"), "")
	var apps []string
	for i := range 100 {
		apps = append(apps, fmt.Sprintf("app-%03d", i))
	}
	if _, err := k.Freeze(apps, false); err == nil || !strings.Contains(err.Error(), "freeze everything") {
		t.Errorf("a hundred apps: %v", err)
	}
	if _, err := k.Freeze(apps[:20], true); err != nil {
		t.Errorf("twenty apps: %v", err)
	}
}

// A damaged record does not take the others with it.
func TestDamagedFreezeRecordDoesNotAffectOthers(t *testing.T) {
	m := newMesh(t, "mesh-a")
	var d disk
	if _, err := d.keeper(t, m.host("h1"), "").Freeze([]string{"db"}, false); err != nil {
		t.Fatal(err)
	}
	whole := len(d.records)
	d.records = append(d.records, []byte("?"))
	cfg := d.config(m.host("h1"), "")
	var cause error
	cfg.Damaged = func(err error) error { cause = err; return nil }
	k, err := New(cfg)
	if err != nil || cause == nil {
		t.Fatalf("%v; told %v", err, cause)
	}
	if frozen, _ := k.FreezeState().IsAppFrozen("db"); !frozen || k.FreezeState().IsWholeMeshFrozen() {
		t.Errorf("frozen: %v", k.FreezeState().Apps())
	}
	if !k.retrySave() || len(d.records) != whole {
		t.Errorf("%d records are stored, want %d", len(d.records), whole)
	}
}
