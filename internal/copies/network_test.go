package copies

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

func (o *otherApps) Place(string, ...syntax.Reference) (netns.Subnet, string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.block.IsValid() {
		return netns.Subnet{}, "waits for a block"
	}
	return netns.Subnet{Block: o.block, Group: 1}, ""
}

func (o *otherApps) setBlock(block string) {
	o.mu.Lock()
	o.block, _ = netip.ParsePrefix(block)
	o.mu.Unlock()
	o.set("", "")
}

func network(kind string) func(*state.Assignment) {
	return func(a *state.Assignment) { a.Spec.Run.Image, a.Spec.Run.Network = "web:1", kind }
}

// netOf returns the network in which a copy runs, which its report must show too.
func (r *rig) netOf(id workload.CopyID) workload.Net {
	r.t.Helper()
	for _, inst := range r.host.Running() {
		if rep := r.report(id); inst.Spec.ID == id {
			if n := inst.Spec.Container.Net; rep.Net != n || rep.Addr != n.Addr {
				r.t.Errorf("%s runs in %+v, and reports %+v", id, n, rep)
			}
			return inst.Spec.Container.Net
		}
	}
	r.t.Fatalf("%s does not run: %+v", id, r.report(id))
	return workload.Net{}
}

func TestACopyKeepsItsNetworkOverRestarts(t *testing.T) {
	taken, _ := occupy(t)
	withOtherApps(t, func(r *rig, others *otherApps) {
		web, a := copyOf("web", 0), assign("web", 0, 5, network(intent.NetworkOwn), port("http", taken, true))
		r.set(a, assign("job", 0, 5, network(intent.NetworkNone)))
		pass(time.Hour)
		if rep := r.report(web); rep.State != topology.CopyPending || rep.Failed || rep.Why != "waits for a block" {
			r.t.Fatalf("without a block: %+v", rep)
		}
		if n := r.netOf(copyOf("job", 0)); n.Namespace == "" || n.Addr.IsValid() {
			r.t.Errorf("none: %+v", n)
		}
		others.setBlock("10.198.1.0/24")
		first := r.netOf(web)
		others.setBlock("")
		for when, do := range map[string]func(){
			"a crash":             func() { r.host.Kill(web, 9) },
			"a new agent":         func() { r.kill(); r.boot(); r.set(a); r.host.Kill(web, 9) },
			"a requested restart": func() { a.Placement.Generation++; r.set(a) },
		} {
			starts := r.startsOf(web)
			do()
			if pass(time.Minute); r.netOf(web) != first || r.startsOf(web) != starts+1 {
				r.t.Errorf("after %s: %+v, want one start in %+v", when, r.report(web), first)
			}
		}
		others.setBlock("10.198.2.0/24")
		if pass(time.Minute); !others.block.Contains(r.netOf(web).Addr) {
			r.t.Errorf("with another block: %+v", r.report(web))
		}
	})
}

// The block has one address, so the second copy starts only if the first has given it back.
func TestStoppedCopyReleasesItsIPAddress(t *testing.T) {
	own := network(intent.NetworkOwn)
	for name, next := range map[string][]state.Assignment{
		"delete": nil,
		"stop":   {assign("web", 0, 5, own, func(a *state.Assignment) { a.Placement.Stopped = true })},
		"fail":   {assign("web", 0, 6, own, version("v2"), command("${port.missing}"))},
		"host":   {assign("web", 0, 6, network(intent.NetworkHost), version("v2"))},
		"none":   {assign("web", 0, 6, network(intent.NetworkNone), version("v2"))},
	} {
		t.Run(name, func(t *testing.T) {
			withOtherApps(t, func(r *rig, others *otherApps) {
				db, waiting := copyOf("db", 0), assign("db", 0, 5, own)
				others.setBlock("10.198.1.0/30")
				r.set(assign("web", 0, 4, own))
				first := r.netOf(copyOf("web", 0))
				r.set(assign("web", 0, 5, own, version("v3")))
				if n := r.netOf(copyOf("web", 0)); n == first || n.Addr != first.Addr {
					r.t.Errorf("updated in place from %+v to %+v", first, n)
				}
				r.kill()
				r.boot()
				synctest.Wait()
				r.set(assign("web", 0, 5, own, version("v3")), waiting)
				if pass(time.Minute); !strings.Contains(r.report(db).Why, "addresses of this host's block 10.198.1.0/30 are in use") {
					r.t.Fatalf("in a full block: %+v", r.report(db))
				}
				r.set(append(next, waiting)...)
				if pass(time.Minute); r.netOf(db).Addr != first.Addr {
					r.t.Errorf("afterwards: %+v", r.report(db))
				}
			})
		})
	}
}

func TestAppCanJoinAnotherAppsNetworkNamespace(t *testing.T) {
	withOtherApps(t, func(r *rig, others *otherApps) {
		vpn, side := copyOf("vpn", 0), copyOf("side", 0)
		own, guest := network(intent.NetworkOwn), assign("side", 0, 5, network("app:vpn"))
		stopped := func(a *state.Assignment) { a.Placement.Stopped = true }
		others.setBlock("10.198.1.0/30") // one address: a second network would have to wait for the first to go
		r.set(guest)
		if pass(time.Minute); !strings.Contains(r.report(side).Why, "waits for a copy of app vpn on this host") {
			r.t.Fatalf("without its owner: %+v", r.report(side))
		}
		r.set(guest, assign("vpn", 0, 5, own, stopped))
		pass(time.Minute)
		first, owner := r.netOf(side), assign("vpn", 0, 6, own)
		for _, step := range []struct {
			when string
			do   func()
		}{
			{"a new agent while the owner is down", func() { r.kill(); r.boot(); r.set(guest, owner) }},
			{"a crash of the owner", func() { r.host.Kill(vpn, 9) }},
			{"a stop and a start of the owner", func() { r.set(guest, assign("vpn", 0, 6, own, stopped)); pass(time.Minute); r.set(guest, owner) }},
			{"a new agent", func() { r.kill(); r.boot(); r.set(guest, owner) }},
		} {
			step.do()
			if pass(time.Minute); r.netOf(vpn) != first || r.netOf(side) != first || r.startsOf(side) != 1 || r.report(side).NetApp != "vpn" {
				r.t.Fatalf("after %s: %+v and %+v, want both in %+v", step.when, r.report(vpn), r.report(side), first)
			}
		}
		owner = assign("vpn", 0, 7, own, version("v2"))
		r.set(guest, owner)
		pass(time.Minute)
		second := r.netOf(vpn)
		if second == first || r.netOf(side) != second || r.startsOf(side) != 2 {
			r.t.Fatalf("after an update of the owner: %+v and %+v", r.report(vpn), r.report(side))
		}
		r.set(owner, assign("db", 0, 8, own))
		if pass(time.Minute); r.netOf(vpn) != second || !strings.Contains(r.report(copyOf("db", 0)).Why, "are in use") {
			r.t.Errorf("the network went with the guest: %+v", r.report(copyOf("db", 0)))
		}
		r.set(assign("db", 0, 8, own))
		pass(time.Minute)
		r.netOf(copyOf("db", 0))
	})
}
