package planner

import (
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Thresholds for decisions. The caller measures the times, and passes them in Observations.
const (
	lateReportAge = 3500 * time.Millisecond // age from which a host's last report counts as late, though not yet as missed
	gateOpenDelay = 2 * time.Minute         // after a mass failure, how long the mesh must be stable before moves resume
	maxOps        = 500                     // the most placements that one decision changes
)

// meshView is the planner's working model of the cluster. It combines the Raft state with the hosts' reports. Each planned
// change is applied to it at once, so that later planning steps see the earlier ones.
type meshView struct {
	state       *state.State
	obs         state.Observations
	hosts       []*hostPlan // all hosts of the mesh, up or down, sorted by name
	byName      map[string]*hostPlan
	apps        []*appPlan                       // sorted by name
	orphans     map[topology.CopyKey][]*hostPlan // hosts that may still run a copy that is not placed there
	groups      []*appGroup                      // sorted by the name of their first member
	cutOffHosts []*hostPlan                      // hosts that cannot connect to some others
	goneOrphans []state.Orphan                   // removed copies whose processes have exited, according to their hosts

	// only is set in a partial view, which has just these apps. Its hosts lack the copies of all others.
	only *RelatedApps
	// needsAllApps is set once the planner has asked something that a partial view cannot answer, such as whether a copy fits.
	needsAllApps bool

	hasWorkers bool
	hasCordons bool // some host is cordoned, and the mesh acts on cordons
	// showDataDetails adds the size and the age of data to messages. It is set only for a status, because the leader emits an
	// event whenever one of its own messages changes.
	showDataDetails bool
}

// hostPlan is a host with its observation and the resources in use.
type hostPlan struct {
	state.Host
	labelSet         int // identifies the host's set of labels; equal sets have equal numbers
	obs              state.HostObs
	reporting        bool                               // the host is alive in gossip, and its reports arrive
	upToDate         bool                               // the host's last report is based on its current assignments
	cordon           topology.Cordon                    // empty if the host is in service, or the mesh ignores cordons
	copies           int                                // the number of copies placed here
	orphans          int                                // number of removed copies whose processes may still run on this host
	reservingOrphans map[topology.CopyKey]*state.Orphan // removed copies that may still run here, and so still reserve ports or memory
	orphanMemory     int64                              // memory in bytes reserved for removed copies that may still run here
	starting         int                                // copies that are starting
	movableCopies    int                                // copies that can move: all but per-host copies
	copiesByApp      map[string]int
	cpu              float64
	memory           int64
	ports            map[int]topology.CopyKey
	published        map[int]bool // ports that apps publish on every host; all hosts share the map

	addresses int // floating addresses leased to the host; counted only if some host wants one

	drainsForReboot   bool          // the host counts as draining only because it is about to reboot
	stoppingForReboot bool          // the host's copies are being stopped for a reboot
	maintenanceGrace  time.Duration // how long the host may be silent in a reboot or upgrade before it counts as lost

	addressMissed, linkMissed bool // some host cannot reach this one directly (address) or through the tunnel (link)
}

// appPlan is an app with its copies.
type appPlan struct {
	*state.AppEntry
	view               *meshView
	copies             []*copyPlan // the app's copies, excluding surge copies, sorted by number
	surge              []*copyPlan // surge copies other than replacements, by number
	replacements       []*copyPlan // surge copies that will take over from moving copies, sorted by number
	halted             bool        // no copy is changed: the rollout is held, or has just failed
	frozen             bool        // an operator's freeze covers the app, so no automatic change begins
	capacityWaitReason string      // why the rollout waits for capacity
	neverFits          bool        // no host will ever have the capacity that the rollout waits for
	watchesData        bool        // the mesh's level has state.DataGuard
	noSurgeCapacity    bool        // no host takes a needed surge copy
	want               int         // the desired number of copies, without surge copies
	minReady           int         // update.min_ready; 0 if the app's count is 0
	hasPeers           bool        // the app has peers, so its copies are numbered 0 to want-1
	hasSelectedCopy    bool        // a check selects one of the app's copies for a role, such as primary

	traffic *newVersionTraffic // request and error counts of the new version; nil if max_error_rate does not apply

	programs map[state.PackagedProgram]state.ProgramObs // Observations.Programs
	lacks    map[state.Needs]map[string]state.Lack      // Observations.Lacks

	returnsTo string // the host to which a copy of the app or its group returns after a failed move

	// awaitedJob is what blocks the new version from starting, or nil. It is either an unfinished job, or an app that is
	// waiting for the leader.
	awaitedJob        *appPlan
	awaitedFromLeader string // the leader's work that the version waits for, such as "the certificate of NAME"
	afterListChecked  bool   // findAwaitedJob has already checked this app's dependencies

	unplaceable            int               // number of missing copies that cannot be scheduled on any host
	unplaceableWhy         string            // why the missing copies cannot be scheduled
	noHostReasons          map[string]string // cached reasons why a copy cannot fail over, keyed by app version
	hostsLostDuringRollout []string          // hosts that were lost before the new version became healthy on them

	parallel int
	// update.healthy_for and update.deadline
	healthyFor, deadline time.Duration
	grace                time.Duration  // how long a host must be dead and silent before its copies are replaced
	replacesLost         bool           // whether copies of lost hosts are replaced
	spreadCache          map[string]int // cached result of copiesBySpreadDomain
	fits                 []*hostFit     // cached results of the placement expressions, indexed by hostPlan.labelSet
	lease                lease          // set only for a singleton
	// If the app is pinned to named hosts, unnamedHostFit is the placement result that rejects all others. Otherwise it is
	// nil.
	unnamedHostFit *hostFit
	workerFit      *hostFit // placement result that rejects worker hosts; nil if the app may run on them
	antiAffinityState

	group         *appGroup // nil if the app is in no group
	ownsNamespace bool      // another app runs in this app's network namespace

	composeSiblings []*appPlan // stateful services in the same Compose project, preferably kept on one host
	dataTarget      *hostPlan  // the host to which the app's data is about to move

	memberTargets map[int]*hostPlan // destination hosts of data transfers, by copy number; nil if the app has no quorum
}

// hostFit is the result of an app's placement expressions for a host's labels.
type hostFit struct {
	refused string // the first placement requirement that the host fails; empty if it meets all
	prefer  float64
}

// fit evaluates the app's placement requirements and preferences for a host. It caches the result per set of labels, because
// evaluation dominates the cost in a large mesh.
func (a *appPlan) fit(h *hostPlan) *hostFit {
	if a.unnamedHostFit != nil && !slices.Contains(spec.NamedHosts(a.Spec.Place), h.Name) {
		return a.unnamedHostFit
	}
	if h.Worker && a.workerFit != nil {
		return a.workerFit
	}
	for len(a.fits) <= h.labelSet {
		a.fits = append(a.fits, nil)
	}
	if a.fits[h.labelSet] == nil {
		a.fits[h.labelSet] = &hostFit{a.FirstUnmetConstraint(h.obs.Labels), a.PreferenceScore(h.obs.Labels)}
	}
	return a.fits[h.labelSet]
}

// assignLabelSetIDs gives equal sets of labels equal numbers.
func (v *meshView) assignLabelSetIDs() {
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
		h.labelSet = n
	}
}

// copyPlan is a placed copy with its host's report.
type copyPlan struct {
	state.Placement
	app           *appPlan
	host          *hostPlan
	obs           state.CopyObs
	reported      bool // the host reports the copy, at any generation
	reportCurrent bool // the host reports the copy's current generation
	ready         bool
	// healthy is true once the copy has stayed ready for the time set in update.healthy_for. During a rolling update, the
	// new version must also meet max_error_rate, if that is set.
	healthy       bool
	hasShortProof bool   // the copy is healthy after shortProofTime; see shortenProofs
	done          bool   // the copy has exited with 0 under restart.on = "failure", and counts as healthy
	changed       bool   // the current planning pass has already changed this copy
	runEnded      bool   // the copy's job run has ended, so it reserves no resources
	noPlaceReason string // why no host runs the copy now or soon; see markCopiesWithNoHost
	stayReason    string // why the copy cannot leave its draining host

	yieldsTo           *appPlan // the app for which the copy must leave its host (place.avoid)
	returnsAfterReboot bool     // the copy is to move back to a host that has rebooted, named in Goal

	roleRank      int    // importance of the copy's role, such as primary; 0 if it has none; see rankPrimariesAboveReplicas
	stopPermitted bool   // the leader has allowed a host's self-healing rule to stop the copy
	minReadyWait  string // why update.min_ready keeps the copy running
}

func newMeshView(s *state.State, obs state.Observations) *meshView { return newViewOfApps(s, obs, nil) }

// newViewOfApps returns a partial view that has only the given apps, or the whole view for nil.
func newViewOfApps(s *state.State, obs state.Observations, only *RelatedApps) *meshView {
	v := &meshView{state: s, obs: obs, byName: map[string]*hostPlan{}, orphans: map[topology.CopyKey][]*hostPlan{}, only: only}
	var published map[int]bool
	var apps iter.Seq[*state.AppEntry]
	if only == nil {
		apps, published = s.AppEntries(), s.PublishedPorts()
	} else {
		apps = slices.Values(only.entries)
	}

	for e, index := range s.EachHost() {
		o := obs.Hosts[e.Name]
		if len(o.Kernel) > state.MaxID {
			o.Kernel = "" // a lease grant with so long a boot id would get the whole Place command rejected
		}
		h := &hostPlan{
			Host: *e, obs: o, reporting: o.Alive && o.HasRecentReport(),
			upToDate: o.Reported && o.SliceIndex >= index, copiesByApp: map[string]int{}, ports: map[int]topology.CopyKey{}, published: published,
		}
		v.hosts = append(v.hosts, h)
		v.byName[e.Name] = h
		v.hasWorkers = v.hasWorkers || e.Worker
	}

	v.assignLabelSetIDs()
	v.markCordons()

	for e := range apps {
		v.apps = append(v.apps, v.newAppPlan(e))
	}
	for _, a := range v.apps {
		v.findAwaitedJob(a)
	}

	v.linkAntiAffinityApps()
	v.findReportedOrphans()
	v.findRecordedOrphans()
	v.applyMaintenance()
	v.findGroups()
	v.linkStatefulComposeServices()
	return v
}

func (v *meshView) newAppPlan(e *state.AppEntry) *appPlan {
	a := &appPlan{
		AppEntry: e, view: v, halted: e.Rollout.Outcome == topology.OutcomeHeld, want: e.Spec.Copies(),
		parallel:     max(1, e.Spec.Update.Parallel),
		healthyFor:   e.Spec.Update.HealthyFor.Std(),
		deadline:     durationOr(e.Spec.Update.Deadline.Std(), 2*time.Minute),
		grace:        durationOr(e.Spec.Disconnect.Grace.Std(), 5*time.Second),
		replacesLost: e.Spec.Disconnect.Policy != intent.DisconnectKeep,
		programs:     v.obs.Programs,
		lacks:        v.obs.Lacks,
		watchesData:  v.state.FeatureLevel() >= state.WriterLevel,
	}

	a.frozen, a.traffic = v.obs.Freeze.Covers(e.Spec.Name), v.newVersionTrafficOf(a)
	a.hasPeers = e.Spec.Kind() == intent.KindReplicated && e.Spec.HasPeers()
	if a.want > 0 || e.Spec.PerHost {
		a.minReady = e.Spec.Update.MinReady
	}
	if rule := spec.HostRule(e.Spec.Place); rule != "" {
		a.unnamedHostFit = &hostFit{refused: rule}
	}
	if v.hasWorkers {
		if rule := e.RuleAgainstWorkers(v.state); rule != "" {
			a.workerFit = &hostFit{refused: rule}
		}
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
		c := &copyPlan{app: a, Placement: *placement, host: v.byName[placement.Host], stopPermitted: v.obs.Taken[placement.Key()]}
		returns := c.Departure != nil && c.Departure.Host == c.Goal
		if goal := v.byName[c.Goal]; goal == nil || !returns && (goal.Drain != topology.DrainNone || a.FailedToStartOn(c.Goal)) {
			// Ignore a requested destination that was removed or is being drained, or at which the start has failed.
			c.Goal, c.LeavesFiles = "", false
		}
		if c.runEnded = a.IsFinishedJobRun(c.Placement); !c.runEnded {
			c.host.reserve(a, c.Placement)
		}
		c.applyReport()
		if c.isStarting() {
			c.host.starting++
		}
		list := a.copyListFor(c.Placement)
		*list = append(*list, c)
	}

	a.rankPrimariesAboveReplicas()
	a.memberTargets = v.quorumMemberDestinations(a)
	return a
}

// allCopies returns the regular copies, followed by the surge copies and the replacements.
func (a *appPlan) allCopies() []*copyPlan { return slices.Concat(a.copies, a.surge, a.replacements) }

// copyListFor returns the app's list that a placement belongs in: regular copies, surge copies or replacements.
func (a *appPlan) copyListFor(c state.Placement) *[]*copyPlan {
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
			if (!ok || placed.Host != h.Name) && !o.IsStopped() {
				v.orphans[key] = append(v.orphans[key], h)
			}
		}
	}
}

// reserve adds a copy's CPU, memory and ports to the host's use.
func (h *hostPlan) reserve(a *appPlan, c state.Placement) {
	need := a.Versions[c.Version].Resources
	h.cpu += need.CPU
	h.memory += int64(need.Memory)
	h.addToCopyCounts(a, 1)
	for _, port := range a.HostPorts(c) {
		h.ports[port] = c.Key()
	}
}

// release removes a copy's CPU, memory and ports from the host's use.
func (h *hostPlan) release(a *appPlan, c state.Placement) {
	need := a.Versions[c.Version].Resources
	h.cpu -= need.CPU
	h.memory -= int64(need.Memory)
	h.addToCopyCounts(a, -1)
	for _, port := range a.HostPorts(c) {
		delete(h.ports, port)
	}
}

func (h *hostPlan) addToCopyCounts(a *appPlan, delta int) {
	h.copies += delta
	h.copiesByApp[a.Spec.Name] += delta
	if !a.Spec.PerHost {
		h.movableCopies += delta
	}
}

func findCopy(list []*copyPlan, n int) (int, bool) {
	return slices.BinarySearchFunc(list, n, func(c *copyPlan, n int) int { return c.N - n })
}

// hasCopyNumber reports whether any copy of the app, including surge copies and replacements, has number n.
func (a *appPlan) hasCopyNumber(n int) bool {
	_, asked := findCopy(a.copies, n)
	_, surge := findCopy(a.surge, n)
	_, replacement := findCopy(a.replacements, n)
	return asked || surge || replacement
}

func durationOr(d, otherwise time.Duration) time.Duration {
	if d > 0 {
		return d
	}
	return otherwise
}

// countOrphans counts an app's removed copies that may still run. It counts only those on hosts that report to the leader
// and are able to stop them.
func (v *meshView) countOrphans(a *appPlan) (n int) {
	for key, hosts := range v.orphans { // order does not matter
		if key.App != a.Spec.Name {
			continue
		}
		for _, h := range hosts {
			if h.reporting && h.obs.Cordon != topology.CordonDisk {
				n++
			}
		}
	}
	return n
}

// hasOrphanElsewhere reports whether an earlier process of a copy may still run on a host other than h.
func (v *meshView) hasOrphanElsewhere(key topology.CopyKey, h *hostPlan) bool {
	return slices.ContainsFunc(v.orphans[key], func(s *hostPlan) bool { return s != h })
}
