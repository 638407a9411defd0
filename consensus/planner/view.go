package planner

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Thresholds of decisions. The observer measures the times.
const (
	reportLate = 3500 * time.Millisecond // the host may be about to miss its reports
	calmBefore = 2 * time.Minute         // the failure gate opens after this much calm
	maxOps     = 500                     // placements changed by one decision
)

// meshView joins the state with the observations. A draft updates it with every change it
// records, so that later steps of a decision see the earlier ones.
type meshView struct {
	state   *topology.State
	obs     topology.Observations
	hosts   []*hostPlan // the roster, sorted by name
	byName  map[string]*hostPlan
	apps    []*appPlan                       // sorted by name
	orphans map[topology.CopyKey][]*hostPlan // hosts that may still run a copy that is not placed there
	groups  []*groupPlan                     // by their first members
	cutOff  []*hostPlan                      // hosts that cannot connect to some others
	swept   []topology.Orphan                // orphans that their hosts have reported gone

	hasCordons bool // the mesh acts on the cordon of some host
}

// hostPlan is a host with its observation and the resources in use.
type hostPlan struct {
	topology.Host
	labels     int // hosts with equal labels have equal numbers
	obs        topology.HostObs
	fresh      bool                                  // alive by gossip, and its reports arrive
	current    bool                                  // its last report is based on its current assignments
	cordon     topology.Cordon                       // empty also if the mesh does not act on it
	copies     int                                   // placed here
	orphans    int                                   // orphans that may still run here
	kept       map[topology.CopyKey]*topology.Orphan // those of them that have ports or memory
	keptMemory int64                                 // bytes
	starting   int                                   // copies that are starting
	movers     int                                   // copies that can move: all but per-host copies
	perApp     map[string]int
	cpu        float64
	memory     int64
	ports      map[int]topology.CopyKey
	published  map[int]bool // ports that apps publish on every host; all hosts share the map

	addresses int // leased to it; counted where one is wanted

	reboots  bool          // it counts as draining only because it is about to reboot
	goesDown bool          // its copies are being stopped for a reboot
	expected time.Duration // a maintenance takes it away: it is not lost before this much silence

	addressMissed, linkMissed bool // another host cannot connect to it in that way
}

// appPlan is an app with its copies.
type appPlan struct {
	*topology.AppEntry
	copies       []*copyPlan // regular copies, by number
	surge        []*copyPlan // surge copies other than replacements, by number
	replacements []*copyPlan // by number
	halted       bool        // nothing is changed: the rollout is held, or has just failed
	frozen       bool        // no automatic change begins
	lacks        string      // why the rollout waits for room
	neverFits    bool        // no host will ever have that room
	patient      bool        // hosts know topology.Assignment.MayMigrate
	noRoom       bool        // no host takes a needed surge copy
	want         int         // copies there should be, without surge copies
	minReady     int         // update.min_ready; 0 with a count of 0
	numbered     bool        // it has peers, so its copies are 0 to want-1
	ranked       bool        // a check selects one of its copies

	traffic *trialTraffic // nil: max_error_rate does not apply now

	awaited     *appPlan // the job that must succeed, or the app that must get a certificate, before any copy gets the version
	uncertified string   // the name whose certificate the version lacks
	afterRead   bool     // findAwaitedJob has seen the app

	unplaceable    int               // copies without a placement that no host takes; see findPlaceless
	unplaceableWhy string            // the reason for unplaceable
	nowhere        map[string]string // by version: why no other host takes a copy of a lost one
	lostOnTrial    []string          // missing hosts whose copies had the version on trial and had not proved it

	parallel         int
	healthy, timeout time.Duration
	grace            time.Duration  // until a silent, dead host's copies are re-placed
	replace          bool           // whether copies of lost hosts are replaced
	spreads          map[string]int // see spread
	fits             []*fit         // by hostPlan.labels; see fit
	lease            lease          // of a singleton
	unnamed          *fit           // of a host that place.host leaves out; nil: the app names no host
	onWorker         *fit           // of a worker; nil: as of any host
	avoidance

	group         *groupPlan // nil: it has none
	ownsNamespace bool       // another app runs in its network namespace

	neighbours []*appPlan // see findNeighbours
	bound      *hostPlan  // to which its data is about to move
}

// optInRule follows "refused by".
const optInRule = "workers=opt-in (the app lacks place.workers = true)"

// fit is the result of an app's placement expressions for a host's labels.
type fit struct {
	refused string // the first requirement that does not hold
	prefer  float64
}

// fit evaluates the app's expressions for a host. It caches the result per set of labels,
// because evaluation dominates the cost in a large mesh.
func (a *appPlan) fit(h *hostPlan) *fit {
	if a.unnamed != nil && !slices.Contains(a.Spec.Place.NamedHosts(), h.Name) {
		return a.unnamed
	}
	if h.Worker && a.onWorker != nil {
		return a.onWorker
	}
	for len(a.fits) <= h.labels {
		a.fits = append(a.fits, nil)
	}
	if a.fits[h.labels] == nil {
		a.fits[h.labels] = &fit{a.RefusedBy(h.obs.Labels), a.Preferred(h.obs.Labels)}
	}
	return a.fits[h.labels]
}

// numberLabels gives equal sets of labels equal numbers.
func (v *meshView) numberLabels() {
	numbers := map[string]int{}
	for _, h := range v.hosts {
		var b strings.Builder
		for _, name := range slices.Sorted(maps.Keys(h.obs.Labels)) {
			b.WriteString(strconv.Quote(name) + strconv.Quote(h.obs.Labels[name]))
		}
		n, ok := numbers[b.String()]
		if !ok {
			n = len(numbers)
			numbers[b.String()] = n
		}
		h.labels = n
	}
}

// copyPlan is a placed copy with its host's report.
type copyPlan struct {
	topology.Placement
	app     *appPlan
	host    *hostPlan
	obs     topology.CopyObs
	known   bool // its host reports it, of whatever generation
	seen    bool // its host reports this generation
	ready   bool
	settled bool   // ready for healthy_for; in a rolling trial, see servedWell too
	done    bool   // it has exited with 0 under restart.on = "failure", and counts as settled
	touched bool   // changed by this decision
	spent   bool   // its run is over: it takes no room
	noPlace string // why no host runs it now or soon; see findPlaceless
	stays   string // why it cannot leave its host, which is draining

	yieldsTo *appPlan // the rival to which it leaves its host; see avoidPlanner
	returns  bool     // its Goal is a host that has rebooted

	rank  int    // see rankRoles; 0: no check selects it
	taken bool   // a reflex has the permit to stop it
	waits string // why update.min_ready keeps it running
}

func newMeshView(s *topology.State, obs topology.Observations) *meshView {
	v := &meshView{state: s, obs: obs, byName: map[string]*hostPlan{}, orphans: map[topology.CopyKey][]*hostPlan{}}
	published := s.PublishedPorts()
	for e, index := range s.EachHost() {
		o := obs.Hosts[e.Name]
		if len(o.Boot) > topology.MaxID {
			o.Boot = "" // Apply would reject a grant, and the whole Place with it
		}
		h := &hostPlan{
			Host: *e, obs: o, fresh: o.Alive && o.Reports(),
			current: o.Reported && o.Slice >= index, perApp: map[string]int{}, ports: map[int]topology.CopyKey{}, published: published,
		}
		v.hosts = append(v.hosts, h)
		v.byName[e.Name] = h
	}
	v.numberLabels()
	v.markCordons()
	for e := range s.AppEntries() {
		v.apps = append(v.apps, v.planApp(e))
	}
	for _, a := range v.apps {
		v.findAwaitedJob(a)
	}
	v.findRivals()
	v.findReportedOrphans()
	v.findRecordedOrphans()
	v.markMaintained()
	v.findGroups()
	v.findNeighbours()
	return v
}

func (v *meshView) planApp(e *topology.AppEntry) *appPlan {
	a := &appPlan{
		AppEntry: e, halted: e.Rollout.Outcome == topology.OutcomeHeld, want: e.Spec.Copies(),
		parallel: max(1, e.Spec.Update.Parallel),
		healthy:  e.Spec.Update.HealthyFor.Std(),
		timeout:  or(e.Spec.Update.Deadline.Std(), 2*time.Minute),
		grace:    or(e.Spec.Disconnect.Grace.Std(), 5*time.Second),
		replace:  e.Spec.Disconnect.Policy != intent.DisconnectKeep,
		patient:  v.state.Level() >= topology.LineageLevel,
	}
	a.frozen, a.traffic = v.obs.Freeze.Covers(e.Spec.Name), v.trafficOf(a)
	a.numbered = e.Spec.Kind() == intent.KindReplicated && e.Spec.HasPeers()
	if a.want > 0 || e.Spec.PerHost {
		a.minReady = e.Spec.Update.MinReady
	}
	if rule := e.Spec.Place.HostRule(); rule != "" {
		a.unnamed = &fit{refused: rule}
	}
	if e.BarredFromWorkers(v.state) {
		a.onWorker = &fit{refused: optInRule}
	}
	if e.Spec.Singleton {
		a.lease = v.lease(e.Spec.Name)
	}
	if e.IsJob() {
		a.want = 0
		if e.Job.Active() {
			a.want = 1
		}
	}
	for placement := range v.state.EachPlacementOf(e.Spec.Name) {
		c := &copyPlan{app: a, Placement: *placement, host: v.byName[placement.Host], taken: v.obs.Taken[placement.Key()]}
		if goal := v.byName[c.Goal]; goal == nil || goal.Drain != topology.DrainNone {
			c.Goal = "" // nothing can go there
		}
		if c.spent = a.Spent(c.Placement); !c.spent {
			c.host.take(a, c.Placement)
		}
		c.observe()
		if c.starting() {
			c.host.starting++
		}
		list := a.listOf(c.Placement)
		*list = append(*list, c)
	}
	a.rankRoles()
	return a
}

// all is every copy, the surge copies last.
func (a *appPlan) all() []*copyPlan { return slices.Concat(a.copies, a.surge, a.replacements) }

// listOf is the list that a placement belongs to.
func (a *appPlan) listOf(c topology.Placement) *[]*copyPlan {
	switch {
	case c.Relief != nil:
		return &a.replacements
	case c.Surge:
		return &a.surge
	}
	return &a.copies
}

// findReportedOrphans finds the copies that a host reports although they are not placed there.
// It visits hosts by name, so that the lists are sorted.
func (v *meshView) findReportedOrphans() {
	for _, h := range v.hosts {
		for key, o := range h.obs.Copies {
			placed, ok := v.state.Placement(key)
			if (!ok || placed.Host != h.Name) && !o.Over() {
				v.orphans[key] = append(v.orphans[key], h)
			}
		}
	}
}

func (h *hostPlan) take(a *appPlan, c topology.Placement) {
	need := a.Versions[c.Version].Resources
	h.cpu += need.CPU
	h.memory += int64(need.Memory)
	h.count(a, 1)
	for _, port := range a.HostPorts(c) {
		h.ports[port] = c.Key()
	}
}

func (h *hostPlan) free(a *appPlan, c topology.Placement) {
	need := a.Versions[c.Version].Resources
	h.cpu -= need.CPU
	h.memory -= int64(need.Memory)
	h.count(a, -1)
	for _, port := range a.HostPorts(c) {
		delete(h.ports, port)
	}
}

func (h *hostPlan) count(a *appPlan, by int) {
	h.copies += by
	h.perApp[a.Spec.Name] += by
	if !a.Spec.PerHost {
		h.movers += by
	}
}

func findCopy(list []*copyPlan, n int) (int, bool) {
	return slices.BinarySearchFunc(list, n, func(c *copyPlan, n int) int { return c.N - n })
}

// has reports whether the number is taken.
func (a *appPlan) has(n int) bool {
	_, asked := findCopy(a.copies, n)
	_, surge := findCopy(a.surge, n)
	_, replacement := findCopy(a.replacements, n)
	return asked || surge || replacement
}

func or(d, otherwise time.Duration) time.Duration {
	if d > 0 {
		return d
	}
	return otherwise
}

// countOrphans counts an app's orphans on hosts that report, and can stop them.
func (v *meshView) countOrphans(a *appPlan) (n int) {
	for key, hosts := range v.orphans { // order does not matter
		if key.App != a.Spec.Name {
			continue
		}
		for _, h := range hosts {
			if h.fresh && h.obs.Cordon != topology.CordonDisk {
				n++
			}
		}
	}
	return n
}

// orphanElsewhere reports whether a copy has an orphan on a host other than h.
func (v *meshView) orphanElsewhere(key topology.CopyKey, h *hostPlan) bool {
	return slices.ContainsFunc(v.orphans[key], func(s *hostPlan) bool { return s != h })
}
