package kernel

import (
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// The host has two rules of an earlier release, and some of its own.
func TestIPRulesReplaceThoseOfAnOldReleaseAndKeepTheHostsOwn(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	h.sh(`ip rule add pref 4999 to 10.198.0.0/16 prohibit proto 71; ip rule add pref 5000 to 198.19.0.0/17 proto 71
		ip rule add pref 100 from 10.77.0.0/24 table 1000; ip rule add pref 6000 from 10.77.0.1 table 7; ip rule add pref 6001 from 10.77.0.2 iif eth1 table 8`)
	defer h.sh("for from in 0/24 1 2; do ip rule del from 10.77.0.$from; done")
	if !InUse(twoHosts.Range) || !InUse(h.prefix) || InUse(twoHosts.Hosts["h1"].Block) {
		t.Error("InUse mistakes the ranges of the earlier release")
	}
	table := names.Table{Range: h.prefix, Network: twoHosts}
	if _, err := h.Apply(table.View(names.LocalHostState{Name: "h1", Reported: names.IndexReadyCopies(h.self, nil)}), h.self); err != nil {
		t.Fatal(err)
	}
	if err := h.RestoreRoutes(); err != nil {
		t.Fatal(err)
	}
	const want = `0: from all lookup local proto kernel
		99: from all to 10.198.0.0/16 goto 4996 proto kernel
		100: from 10.77.0.0/24 lookup 1000 proto unspec
		100: from 10.198.0.0/16 fwmark 0x1010/0x10f0 lookup 1000 proto kernel
		100: from 10.198.0.0/16 fwmark 0x1020/0x10f0 lookup 1000 proto kernel
		4996: from all to 10.198.0.0/16 fwmark 0x1000/0x1000 lookup main proto kernel
		4997: from 127.0.0.0/8 to 10.198.0.0/16 prohibit proto kernel
		4998: from all to 10.198.0.0/16 iif lo lookup main proto kernel
		4999: from all to 10.198.0.0/16 prohibit proto kernel
		5000: from all to 198.19.0.0/17 lookup main proto kernel
		6000: from 10.77.0.1 lookup 7 proto unspec
		6000: from 10.198.0.0/16 fwmark 0x1010/0x10f0 lookup 7 proto kernel
		6001: from 10.77.0.2 iif eth1 lookup 8 proto unspec
		32766: from all lookup main proto kernel
		32767: from all lookup default proto kernel`
	if got := h.sh("ip -details rule"); !slices.Equal(strings.Fields(got), strings.Fields(want)) {
		t.Errorf("got:\n%s", got)
	}
}
