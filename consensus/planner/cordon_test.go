package planner

import (
	"slices"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// ward is three hosts. The app has one copy, on h1.
func ward(t *testing.T, change ...func(*intent.App)) (*World, Observations) {
	w, obs := NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}}
	for _, name := range []string{"h1", "h2", "h3"} {
		w.Enrol(name)
		obs.Hosts[name] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 29999}}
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

// cordon makes a host cordoned since long.
func cordon(obs Observations, host string, cause Cordon) {
	observe(obs, host, func(o *HostObs) { o.Cordon, o.CordonedFor = cause, time.Hour })
}

func placedOn(w *World, app string) (hosts []string) {
	for _, p := range w.State.PlacementsOf(app) {
		hosts = append(hosts, p.Host)
	}
	slices.Sort(hosts)
	return hosts
}

func TestCordonedCopyIsReplacedBeforeItStops(t *testing.T) {
	w, obs := ward(t)
	cordon(obs, "h1", CordonDisk)
	if p := begin(t, w, obs); p.Relief.Why != "host h1 is cordoned: its disk takes no writes" {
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
		"with data":            {app: func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} }},
		"with the policy keep": {app: func(a *intent.App) { a.Disconnect.Policy = intent.DisconnectKeep }},
		"bound to the host":    {app: func(a *intent.App) { a.Place.Host = "h1" }},
		"the setting is off": {change: func(w *World, _ *Observations) {
			w.Must(Command{SelfCordon: &SelfCordonSetting{Off: true}})
		}},
		"with undeclared data": {change: func(_ *World, obs *Observations) {
			observe(*obs, "h1", func(o *HostObs) { o.Undeclared = []string{"web"} })
		}},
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

func TestCopyLeavesACordonedHostDependingOnCauseAndDuration(t *testing.T) {
	const grace = 5 * time.Second
	for name, c := range map[string]struct {
		cause              Cordon
		since, unready     time.Duration
		silent             time.Duration
		missed, unmeasured bool
		newLeader          bool // it has no report of the host
		leaves             bool
	}{
		"a rule":                         {cause: CordonRule, leaves: true},
		"a broken disk":                  {cause: CordonDisk, since: cordonMoveDelay - time.Second},
		"a broken disk, for long":        {cause: CordonDisk, since: cordonMoveDelay, leaves: true},
		"a broken disk, briefly unready": {cause: CordonDisk, unready: time.Second},
		"a broken disk, unready":         {cause: CordonDisk, unready: grace, leaves: true},
		"a broken disk, no reports":      {cause: CordonDisk, since: time.Minute, silent: time.Minute},
		"the same, for long":             {cause: CordonDisk, since: cordonMoveDelay, silent: time.Minute, leaves: true},
		"the same, last seen unready":    {cause: CordonDisk, since: time.Minute, silent: time.Minute, unready: time.Second, leaves: true},
		"the same, a new leader":         {cause: CordonDisk, since: time.Minute, silent: time.Minute, newLeader: true},
		"a new leader, for long":         {cause: CordonDisk, since: cordonMoveDelay, silent: time.Minute, newLeader: true, leaves: true},
		"a full disk":                    {cause: CordonDiskFull, since: time.Hour},
		"a full disk, unready":           {cause: CordonDiskFull, unready: grace, leaves: true},
		"a full disk, not measured":      {cause: CordonDiskFull, since: time.Hour, unready: time.Hour, unmeasured: true},
		"nobody reaches it":              {cause: CordonUnreachable, since: grace - time.Second, missed: true},
		"nobody reaches it, for long":    {cause: CordonUnreachable, since: grace, missed: true, leaves: true},
		"only the link is broken":        {cause: CordonUnreachable, since: time.Minute},
	} {
		w, obs := ward(t)
		observe(obs, "h1", func(o *HostObs) {
			o.Cordon, o.CordonedFor, o.Unmeasured, o.ReportAge = c.cause, c.since, c.unmeasured, c.silent
			report := o.Copies[CopyKey{App: "web"}]
			report.Ready, report.UnreadyFor = c.unready == 0, c.unready
			o.Copies[CopyKey{App: "web"}] = report
			if c.newLeader {
				o.Reported, o.Copies = false, nil
			}
		})
		observe(obs, "h2", func(o *HostObs) { o.Misses = []MissedHost{{Host: "h1", Link: !c.missed}} })
		if d := Decide(w.State, obs); (len(acts(d)) > 0) != c.leaves {
			t.Errorf("%s: %+v", name, d.Commands)
		}
	}
}

func TestCopyIsPresumedReadyWhileItsHostIsAliveButSendsNoReports(t *testing.T) {
	for _, alive := range []bool{true, false} {
		w, obs := ward(t)
		observe(obs, "h1", func(o *HostObs) { o.Alive, o.ReportAge = alive, 2*MissedReport })
		if c := Status(w.State, obs)[0].Copies[0]; c.Ready || c.Presumed != alive {
			t.Errorf("alive: %v: %+v", alive, c)
		}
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
func TestReplacedCopyKeepsRunningWhileItsHostReachesNoOtherHost(t *testing.T) {
	w, obs := ward(t)
	cordon(obs, "h1", CordonUnreachable)
	observe(obs, "h1", func(o *HostObs) { o.Misses = []MissedHost{{Host: "h2"}, {Host: "h3"}} })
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
	obs.Hosts["h1"].Copies[CopyKey{App: "web"}] = CopyObs{CopyFacts: CopyFacts{State: CopyRunning, Ready: true, Pid: 7}}
	lose(obs, 2*MissedReport, "h1")
	if c := Status(w.State, obs)[0].Copies[0]; c.Pid != 0 || c.Ready {
		t.Errorf("%+v", c)
	}
}

func TestCordonedHostIsTheLastResort(t *testing.T) {
	w, obs := ward(t)
	cordon(obs, "h2", CordonReturning)
	w.Put(NewApp("api", 1, func(a *intent.App) { a.Place.Host = "h2" }))
	if converge(w, obs); !slices.Equal(placedOn(w, "api"), []string{"h2"}) {
		t.Errorf("api is on %v", placedOn(w, "api"))
	}
}

func TestWhenAStopFirstCopyLeavesACordonedHost(t *testing.T) {
	for name, c := range map[string]struct {
		cause  Cordon
		silent time.Duration
		misses []MissedHost // of h2
		leaves bool
	}{
		"a rule":                       {cause: CordonRule, leaves: true},
		"a rule, and reports pause":    {cause: CordonRule, silent: time.Hour},
		"it serves on a full disk":     {cause: CordonDiskFull},
		"others miss it":               {cause: CordonUnreachable, misses: []MissedHost{{Host: "h1"}}, leaves: true},
		"they miss only the link":      {cause: CordonUnreachable, misses: []MissedHost{{Host: "h1", Link: true}}},
		"a hung disk within the grace": {cause: CordonDisk, silent: 30 * time.Second},
		"a hung disk after the grace":  {cause: CordonDisk, silent: time.Minute, leaves: true},
	} {
		w, obs := ward(t, func(a *intent.App) {
			a.Run.Env, a.Disconnect.Grace = map[string]string{"N": "${copy.n}"}, intent.Minute
		})
		observe(obs, "h1", func(o *HostObs) { o.Cordon, o.CordonedFor, o.ReportAge = c.cause, time.Hour, c.silent })
		observe(obs, "h2", func(o *HostObs) { o.Misses = c.misses })
		if d := Decide(w.State, obs); (len(acts(d)) > 0) != c.leaves {
			t.Errorf("%s: %+v", name, d.Commands)
		}
	}
}

func TestPendingReplacementDoesNotBlockADrain(t *testing.T) {
	w, obs := ten(t)
	w.Put(NewApp("web", 10, Declaring(map[string]intent.Port{"http": {}})))
	converge(w, obs)
	observe(obs, "h1", func(o *HostObs) {
		o.Cordon, o.CordonedFor, o.Unreachable, o.Misses = CordonUnreachable, time.Hour, true, []MissedHost{{Host: "h2"}}
	})
	if converge(w, obs); len(placedOn(w, "web")) != 11 {
		t.Fatalf("web is on %v", placedOn(w, "web"))
	}

	w.Must(Command{SetDrain: &SetDrain{Host: "h9", Drain: DrainDraining}})
	if converge(w, obs); slices.Contains(placedOn(w, "web"), "h9") {
		t.Errorf("web is on %v", placedOn(w, "web"))
	}
}

func TestAllCopiesOfAnAppMoveOffACordonedHost(t *testing.T) {
	w, obs := ward(t, func(a *intent.App) { a.Count = new(4) })
	cordon(obs, "h1", CordonRule)
	if converge(w, obs); !slices.Equal(placedOn(w, "web"), []string{"h2", "h2", "h3", "h3"}) {
		t.Errorf("web is on %v", placedOn(w, "web"))
	}
}

func TestCopyStaysOnAnIsolatedHostThatReachesNoOtherCopy(t *testing.T) {
	w, obs := ward(t)
	w.Put(NewApp("api", 3, Declaring(map[string]intent.Port{"http": {}}), func(a *intent.App) { a.Update.Order = intent.OrderStopFirst }))
	converge(w, obs)
	observe(obs, "h2", func(o *HostObs) { o.Misses = []MissedHost{{Host: "h3"}} })
	observe(obs, "h3", func(o *HostObs) {
		o.Cordon, o.CordonedFor, o.Unreachable, o.Misses = CordonUnreachable, time.Hour, true, []MissedHost{{Host: "h2"}}
	})
	if d := Decide(w.State, obs); len(acts(d)) > 0 || !slices.Contains(placedOn(w, "api"), "h3") {
		t.Errorf("api is on %v: %+v", placedOn(w, "api"), d.Commands)
	}

	observe(obs, "h3", func(o *HostObs) { o.Misses = nil })
	if d := Decide(w.State, obs); len(acts(d)) == 0 {
		t.Error("the copy stays although its host reaches the others")
	}
}
