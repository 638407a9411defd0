package planner

import (
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	. "github.com/ganglion-mesh/ganglion/consensus/topology/topologytest"
	"github.com/ganglion-mesh/ganglion/intent"
)

// ward is three hosts. The app has one copy, on h1.
func ward(t *testing.T, change ...func(*intent.App)) (*World, Observations) {
	w, obs := NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}}
	for _, name := range []string{"h1", "h2", "h3"} {
		w.Enrol(name)
		obs.Hosts[name] = HostObs{Alive: true, Reported: true, Slice: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 29999}
		if name == "h1" {
			w.Put(NewApp("web", 1, append(change, Declaring(map[string]intent.Port{"http": {}}))...))
			converge(w, obs)
		}
	}
	return w, obs
}

func observe(obs Observations, host string, change func(*HostObs)) {
	o := obs.Hosts[host]
	change(&o)
	obs.Hosts[host] = o
}

func cordon(obs Observations, host string, cause Cordon) {
	observe(obs, host, func(o *HostObs) { o.Cordon = cause })
}

func placedOn(w *World, app string) (hosts []string) {
	for _, p := range w.State.PlacementsOf(app) {
		hosts = append(hosts, p.Host)
	}
	slices.Sort(hosts)
	return hosts
}

func TestCordonedCopyIsReplacedNewOneFirst(t *testing.T) {
	w, obs := ward(t)
	cordon(obs, "h1", CordonDiskFull)
	if p := begin(t, w, obs); p.Relief.Why != "host h1 is cordoned: its disk is full" {
		t.Errorf("%+v", p.Relief)
	}
	if d := Decide(w.State, obs); len(d.Commands) > 0 {
		t.Fatalf("before the new copy is ready: %+v", d.Commands)
	}

	well(w.State, obs)
	if converge(w, obs); len(placedOn(w, "web")) != 1 || placedOn(w, "web")[0] == "h1" {
		t.Errorf("web is on %v", placedOn(w, "web"))
	}
}

func TestCopiesThatStayOnACordonedHost(t *testing.T) {
	for name, c := range map[string]struct {
		app    func(*intent.App)
		change func(*World, *Observations)
	}{
		"with data":             {app: func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} }},
		"with the policy keep":  {app: func(a *intent.App) { a.Disconnect.Policy = intent.DisconnectKeep }},
		"bound to the host":     {app: func(a *intent.App) { a.Place.Host = "h1" }},
		"the setting is off":    {change: func(w *World, _ *Observations) { w.Must(Command{SelfCordon: &SetSelfCordon{Off: true}}) }},
		"a freeze":              {change: func(_ *World, obs *Observations) { obs.Freeze.All = true }},
		"another host is sick":  {change: func(_ *World, obs *Observations) { cordon(*obs, "h2", CordonRule) }},
		"the host is returning": {change: func(_ *World, obs *Observations) { cordon(*obs, "h1", CordonReturning) }},
	} {
		t.Run(name, func(t *testing.T) {
			w, obs := ward(t, func(a *intent.App) {
				if c.app != nil {
					c.app(a)
				}
			})
			if cordon(obs, "h1", CordonRule); c.change != nil {
				c.change(w, &obs)
			}
			if d := Decide(w.State, obs); len(acts(d)) > 0 {
				t.Errorf("%+v", d.Commands)
			}
		})
	}
}

func TestCordonedHostGetsNoNewCopies(t *testing.T) {
	w, obs := ward(t)
	cordon(obs, "h2", CordonReturning)
	w.Put(NewApp("api", 4))
	if converge(w, obs); len(placedOn(w, "api")) != 4 || slices.Contains(placedOn(w, "api"), "h2") {
		t.Errorf("api is on %v", placedOn(w, "api"))
	}
}

// The clients on h1 reach no other host, so they need the old copy.
func TestLastReachableCopyOutlastsItsReplacement(t *testing.T) {
	w, obs := ward(t)
	observe(obs, "h1", func(o *HostObs) { o.Cordon, o.Misses = CordonUnreachable, []MissedHost{{Host: "h2"}, {Host: "h3"}} })
	if converge(w, obs); len(placedOn(w, "web")) != 2 {
		t.Fatalf("web is on %v", placedOn(w, "web"))
	}

	observe(obs, "h1", func(o *HostObs) { o.Misses = nil })
	if converge(w, obs); len(placedOn(w, "web")) != 1 || placedOn(w, "web")[0] == "h1" {
		t.Errorf("once h1 reaches the others, web is on %v", placedOn(w, "web"))
	}
}

func TestCopyOfASilentHostHasNoPid(t *testing.T) {
	w, obs := ward(t)
	obs.Hosts["h1"].Copies[CopyKey{App: "web"}] = CopyObs{State: CopyRunning, Ready: true, Pid: 7}
	lose(obs, 2*MissedReport, "h1")
	if c := Status(w.State, obs)[0].Copies[0]; c.Pid != 0 || c.Ready {
		t.Errorf("%+v", c)
	}
}
