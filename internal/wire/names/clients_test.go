package names

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestPortAdmitsTheAddressesThatAreInAllItsLists(t *testing.T) {
	access := Access{PrivateRanges: "198.51.100.0/24"}
	for want, lists := range map[string][]intent.Clients{
		"[10.1.0.0/24 198.51.100.7/32]": {intent.ClientsPrivate, "10.1.0.0/24 198.51.100.7 203.0.113.0/24"},
		"[10.0.0.0/8]":                  {intent.ClientsPrivate, "8.0.0.0/6"},
		"[]":                            {"10.1.0.0/24", "10.2.0.0/24 ::/0"},
	} {
		if got := fmt.Sprint(access.Admitted(lists)); got != want {
			t.Errorf("%q admit %s, want %s", lists, got, want)
		}
	}
	for addr, want := range map[string]bool{"100.64.0.1": true, "100.128.0.1": false, "fd00::1": true, "fe80::1": true, "2001:db8::1": false} {
		if InAny(access.Private(), netip.MustParseAddr(addr)) != want {
			t.Errorf("%s is private: %t", addr, !want)
		}
	}
}

func TestMembersReachHostsOnlyWhenAPortNeedsThem(t *testing.T) {
	w := statetest.NewWorld(t)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	w.Enrol("h1", "h2")
	web := statetest.NewApp("web", 1, statetest.Declaring(map[string]intent.Port{"http": {}}))
	other := statetest.NewApp("other", 1, func(a *intent.App) { a.After = []string{"web"} })
	w.Put(web, other)
	reports := map[string]Reported{"h1": {Addr: netip.MustParseAddr("10.0.0.1")}, "h2": {Addr: netip.MustParseAddr("10.0.0.2")}}
	table := Build(w.State, reports, Table{})
	journal := NewJournal("a", table)
	expect := func(when, want string) {
		t.Helper()
		had, at := table, journal.Cursor()
		table = Build(w.State, reports, table)
		journal.Set(table)
		for _, patch := range []bool{false, true} {
			if got := fmt.Sprint(had.Apply(journal.ChangesFor(ChangesRequest{At: at, Patch: patch})).Members.Sorted()); got != want {
				t.Errorf("%s, patch %t: a host has the members %s, want %s", when, patch, got, want)
			}
		}
	}
	expect("private hosts", "[]")
	reports["h2"] = Reported{Addr: reports["h2"].Addr, Sources: []netip.Addr{netip.MustParseAddr("203.0.113.2")}}
	expect("a public source", "[10.0.0.2 203.0.113.2]")
	delete(reports, "h2")
	expect("a silent host", "[10.0.0.2 203.0.113.2]")
	web.Ports = map[string]intent.Port{"http": {Clients: "10.9.0.0/24"}}
	w.Put(web)
	expect("an app with clients", "[10.0.0.1 10.0.0.2 203.0.113.2]")
	reports["h2"], web.Ports = Reported{Addr: netip.MustParseAddr("10.0.0.2")}, map[string]intent.Port{"http": {}}
	w.Put(web)
	expect("private hosts again", "[]")
}
