package leader

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	// settleTime is how long a new leader waits at most for all live hosts to report before it starts to place and move
	// copies. The wait grows with the heartbeat interval in a larger mesh.
	settleTime = 5 * time.Second
	// arriveTime is how long a newly enrolled host may take to appear in gossip. The time grows with the heartbeat interval
	// in a larger mesh.
	arriveTime = 10 * time.Second
)

// HostReports is the leader's in-memory view of the hosts: the last report of each, and how long gossip has considered it
// down. Only the leader receives reports. Followers track the downtimes too, so that these survive a change of leader. It is
// safe for concurrent use.
type HostReports struct {
	pace mesh.AdaptiveTiming
	// inherited is the revision at which this host's term as leader began. Hosts that were enrolled before then do not
	// count as joining, even if this agent has only just seen them.
	inherited atomic.Uint64

	mu           sync.Mutex
	byHost       map[string]receivedReport
	previous     map[string]receivedReport // reports set aside by resetReports, kept as the base for incremental reports
	changeBytes  map[string]int            // bytes of report changes received from each host; see Complete
	downSince    map[string]time.Time
	cordons      map[string]cordonStart
	dialAnswers  map[string]dialAnswer // of each probed host that looks dead
	firstSeenAt  map[string]time.Time  // when each host was first seen in the roster, by host id
	waitingSince time.Time             // when this host's term began, or it last resumed after a stall
	lastRan      time.Time             // time of the last resetIfLeaderStalled call, used to detect stalls of the leader
	heartbeat    time.Duration         // the heartbeat interval that was in force during that call
	lastReading  clockReading          // cached result of comparing the hosts' clocks
	version      uint64                // counts the reports that changed something
	changed      chan struct{}         // closed at the next change

	selected  roleLastFilledByPort
	withdrawn names.CopiesOutOfRotation
}

type receivedReport struct {
	peerapi.Report
	paths      *state.HostPathsObs // state of the host's mountable file paths, derived from Report
	receivedAt time.Time
	since      time.Time              // since when the host has reported without a break
	returnedAt time.Time              // when a new run of the agent last ended a silence; zero if none has
	interval   time.Duration          // the heartbeat interval that the host was given
	unready    map[string]UnreadyCopy // copies that are not ready, by id
}

// UnreadyCopy records since when one generation of a copy has not been ready. The time that a ready copy takes to stop
// does not count, so that a slow restart is not taken for a failure.
type UnreadyCopy struct {
	generation uint64
	stopping   bool // the copy went straight from ready to stopping, and has not exited yet; or a reflex has stopped it
	Since      time.Time
}

// UnreadySince returns, by copy ID, when each unready copy in the report stopped being ready. The times are carried over
// from the previous result where possible.
func UnreadySince(previous map[string]UnreadyCopy, r peerapi.Report, now time.Time) map[string]UnreadyCopy {
	out := map[string]UnreadyCopy{}
	for _, c := range r.Copies {
		if c.Ready {
			continue
		}
		u, ok := previous[c.ID]
		if !ok || u.generation != c.Generation || u.stopping {
			u = UnreadyCopy{generation: c.Generation, stopping: c.State == topology.CopyStopping || c.StoppedBy != "", Since: now}
		}
		out[c.ID] = u
	}
	return out
}

func newHostReports(pace mesh.AdaptiveTiming) *HostReports {
	return &HostReports{
		pace:        pace,
		previous:    map[string]receivedReport{},
		byHost:      map[string]receivedReport{},
		changeBytes: map[string]int{},
		downSince:   map[string]time.Time{},
		cordons:     map[string]cordonStart{},
		dialAnswers: map[string]dialAnswer{},
		firstSeenAt: map[string]time.Time{},
		changed:     make(chan struct{}),

		selected: roleLastFilledByPort{},
	}
}

// beginTerm sets aside the reports of earlier terms, and starts the period in which hosts have to report.
func (hr *HostReports) beginTerm(now time.Time) {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	hr.resetReports(now)
}

// resetReports makes every host count as not having reported yet, and restarts the wait for reports. The old reports are
// kept only as the base for incremental ones. The caller holds mu.
func (hr *HostReports) resetReports(now time.Time) {
	maps.Copy(hr.previous, hr.byHost)
	clear(hr.byHost)
	clear(hr.dialAnswers)
	clear(hr.cordons)
	clear(hr.selected)
	hr.waitingSince, hr.lastRan, hr.heartbeat = now, now, hr.pace.Heartbeat()
}

// stallLimit is how long the leader can stall before a host that reports on time may look silent. The value is for a small
// mesh; mesh.NormalizeReportAge scales it with the heartbeat interval.
const stallLimit = mesh.MissedReport - mesh.ReportEvery

// resetIfLeaderStalled detects that the leader itself was paused, and then gives all hosts time to report again. Otherwise
// they would all look silent at once. That would be taken for a mass failure and stop automatic moves for minutes, even in a
// later term. The leader must call it at least once per heartbeat interval.
func (hr *HostReports) resetIfLeaderStalled(now time.Time) {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	if mesh.NormalizeReportAge(now.Sub(hr.lastRan), max(hr.pace.Heartbeat(), hr.heartbeat)) >= stallLimit {
		hr.resetReports(now)
	}
	hr.lastRan, hr.heartbeat = now, hr.pace.Heartbeat()
}

// store stores r, and returns the interval after which its host's next report is due. It drops a report that is older
// than the stored one from the same run of the agent.
func (hr *HostReports) store(r peerapi.Report, now time.Time) (every time.Duration) {
	every = max(hr.pace.Heartbeat(), time.Duration(min(r.EveryMS, mesh.MaxHeartbeat.Milliseconds()))*time.Millisecond)
	hr.mu.Lock()
	defer hr.mu.Unlock()
	last, ok := hr.byHost[r.Host]
	if ok && last.Boot == r.Boot && last.Seq >= r.Seq {
		return last.interval
	}

	delete(hr.previous, r.Host)
	since, returnedAt := now, last.returnedAt
	if mesh.IsReportRecent(hr.silence(last, now)) {
		hr.selected.recordFilledRoles(last.Copies, now) // assume that copies kept their role, such as primary, between the two reports
		if ok && last.Boot == r.Boot {
			since = last.since
		}
	} else if ok && last.Boot != r.Boot {
		returnedAt = now
	}
	hr.selected.recordFilledRoles(r.Copies, now)

	hr.byHost[r.Host] = receivedReport{
		Report: r, paths: &state.HostPathsObs{Allowed: r.HostPaths, Found: r.Paths, Settings: r.Settings},
		receivedAt: now, since: since, returnedAt: returnedAt, interval: every, unready: UnreadySince(last.unready, r, now),
	}
	if !ok || !sameReport(last.Report, r) {
		hr.announceChangeLocked()
	}
	return every
}

// IsSilent reports whether this leader has waited in vain for several reports of a host.
func (hr *HostReports) IsSilent(host string) bool {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	last := hr.byHost[host]
	silent := min(time.Since(hr.waitingSince), time.Since(last.receivedAt))
	return mesh.NormalizeReportAge(silent, max(last.interval, hr.heartbeat)) >= 2*state.MissedReport
}

// duplicateHostAddr returns the address of another machine that currently reports with the identity of r,
// empty if there is none.
func (hr *HostReports) duplicateHostAddr(r peerapi.Report, now time.Time) string {
	last, ok := hr.Of(r.Host, now).Current()
	if !ok || last.HostID != r.HostID || last.Boot == r.Boot || last.Addr == r.Addr || r.Addr == "" {
		return ""
	}
	return last.Addr
}

// Complete rebuilds a host's full report by applying a diff to its last stored report, however old that is. It returns false
// if the host must send a full report instead, normally because the diff has another base. It also does so after every
// wire.MaxReport bytes of diffs, so that a host cannot grow its stored report without limit.
func (hr *HostReports) Complete(c peerapi.ReportChanges, hostID string, size int) (peerapi.Report, bool) {
	hr.mu.Lock()
	base, ok := hr.byHost[c.Host]
	if !ok {
		base, ok = hr.previous[c.Host]
	}
	if hr.changeBytes[c.Host] += size; hr.changeBytes[c.Host] > wire.MaxReport {
		ok = false
		delete(hr.changeBytes, c.Host)
	}
	hr.mu.Unlock()
	if !ok || base.HostID != hostID || base.Boot != c.Boot || base.Seq != c.Base {
		return peerapi.Report{}, false
	}
	return base.With(c), true
}

// silence returns the time since a host's last report, normalized to the heartbeat interval of a small mesh so that fixed
// thresholds apply. If the leader is overloaded and has lengthened its own interval, the host gets that allowance too,
// because the delay may be the leader's.
func (hr *HostReports) silence(r receivedReport, now time.Time) time.Duration {
	return mesh.NormalizeReportAge(now.Sub(r.receivedAt), max(r.interval, hr.heartbeat))
}

// sameReport reports whether b is the same report as a. Ages and byte counts, which change constantly, are
// ignored.
func sameReport(a, b peerapi.Report) bool {
	return a.Boot == b.Boot && a.SliceIndex == b.SliceIndex && maps.Equal(a.Labels, b.Labels) && slices.Equal(a.PortsTaken, b.PortsTaken) &&
		a.Kernel == b.Kernel && a.Disk == b.Disk && slices.Equal(a.Ended, b.Ended) && slices.Equal(a.Stages, b.Stages) && slices.Equal(a.Wants, b.Wants) &&
		slices.EqualFunc(a.Transfers, b.Transfers, sameTransfer) && slices.Equal(a.Checkpoints, b.Checkpoints) && a.Addr == b.Addr && sameServices(a.Services, b.Services) &&
		slices.EqualFunc(a.Mirrors, b.Mirrors, sameMirror) &&
		slices.EqualFunc(a.Backups, b.Backups, sameBackupStatus) && sameMaintenance(a.Maintenance, b.Maintenance) &&
		(a.Settings == nil || b.Settings == nil || a.Settings.Given == b.Settings.Given) &&
		slices.Equal(a.Paths, b.Paths) && slices.Equal(a.Files, b.Files) && slices.Equal(a.Lineages, b.Lineages) &&
		slices.Equal(a.Rests, b.Rests) && len(a.Kept) == len(b.Kept) && len(a.Failing) == len(b.Failing) &&
		slices.Equal(a.Reflexes, b.Reflexes) && a.Cordon == b.Cordon && a.StoredFresh == b.StoredFresh && slices.Equal(a.Outliers, b.Outliers) &&
		slices.EqualFunc(a.Trials, b.Trials, sameTrial) &&
		slices.EqualFunc(a.Copies, b.Copies, func(x, y peerapi.CopyReport) bool {
			x.ReadyMS, x.AgeMS, x.UnreadyMS, x.BestMS = 0, 0, 0, 0
			y.ReadyMS, y.AgeMS, y.UnreadyMS, y.BestMS = 0, 0, 0, 0
			x.Since, y.Since = nil, nil
			x.DataBytes, x.DataWritten, y.DataBytes, y.DataWritten = 0, nil, 0, nil
			return x == y
		})
}

// sameTrial reports whether two counts of a rollout's requests have the same failures.
func sameTrial(a, b peerapi.TrialReport) bool {
	return a.Errors == b.Errors && (b.Compared == nil || b.Compared.BadPeriods == 0 || a.Compared != nil && a.Compared.Requests == b.Compared.Requests)
}

func sameMaintenance(a, b *state.MaintenanceReport) bool {
	return a == b || a != nil && b != nil && *a == *b
}

// sameTransfer reports whether a and b differ only in their byte counts.
func sameTransfer(a, b peerapi.TransferReport) bool {
	a.Bytes, a.Total, b.Bytes, b.Total = 0, 0, 0, 0
	return a == b
}

// sameMirror reports whether a and b differ only in figures that change with each update of the mirror.
func sameMirror(a, b state.MirrorObs) bool {
	stableFields := func(o state.MirrorObs) state.MirrorObs {
		o.Backup.Done, o.Backup.Total = 0, 0
		return state.MirrorObs{Copy: o.Copy, ID: o.ID, Taken: min(o.Taken, 1), Why: o.Why, Apart: o.Apart, Served: o.Served, Backup: o.Backup}
	}
	return stableFields(a) == stableFields(b)
}

// sameBackupStatus reports whether a and b differ only in their byte counts.
func sameBackupStatus(a, b state.HomeBackup) bool {
	a.Done, a.Total, b.Done, b.Total = 0, 0, 0, 0
	return a == b
}

// Forget drops the records of a host that left the roster.
func (hr *HostReports) Forget(host string) {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	delete(hr.byHost, host)
	delete(hr.previous, host)
	delete(hr.changeBytes, host)
	delete(hr.downSince, host)
	delete(hr.dialAnswers, host)
	delete(hr.cordons, host)
}

// recordProbe records whether the kernel of a host that looks dead accepts connections.
func (hr *HostReports) recordProbe(host string, answer dialAnswer) {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	if before, ok := hr.dialAnswers[host]; !ok || before != answer {
		hr.dialAnswers[host] = answer
		close(hr.changed)
		hr.changed = make(chan struct{})
	}
}

// announceChange wakes the planner, because an observation has changed that comes from no report.
func (hr *HostReports) announceChange() {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	hr.announceChangeLocked()
}

func (hr *HostReports) announceChangeLocked() {
	hr.version++
	close(hr.changed)
	hr.changed = make(chan struct{})
}

// News returns a channel that is closed when the next report with a change arrives.
func (hr *HostReports) News() <-chan struct{} {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	return hr.changed
}

// Version counts the reports that contained a change.
func (hr *HostReports) Version() uint64 {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	return hr.version
}

// Of returns the last report of a host.
func (hr *HostReports) Of(host string, now time.Time) mesh.LastReport {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	return hr.lastReportLocked(host, now)
}

// lastReportLocked returns the last report of a host, with its age. The caller holds mu.
func (hr *HostReports) lastReportLocked(host string, now time.Time) mesh.LastReport {
	r, ok := hr.byHost[host]
	if !ok {
		return mesh.LastReport{Age: now.Sub(hr.waitingSince)}
	}
	return mesh.NewLastReport(r.Report, now.Sub(r.receivedAt), hr.silence(r, now))
}

// portProbeResults returns the results of each reporting host's port probes. To save work it returns none when no probe has
// failed, unless evenIfAllOpen is true.
func (hr *HostReports) portProbeResults(now time.Time, evenIfAllOpen bool) map[string]reach.Result {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	out, missed := map[string]reach.Result{}, evenIfAllOpen
	current := func(r receivedReport) bool { return r.Reach != nil && mesh.IsReportRecent(hr.silence(r, now)) }
	for _, r := range hr.byHost {
		missed = missed || current(r) && len(r.Reach.Missed) > 0
	}
	for host, r := range hr.byHost {
		if missed && current(r) {
			out[host] = *r.Reach
		}
	}
	return out
}

// trackDownHosts records since when gossip has considered each host down.
func (hr *HostReports) trackDownHosts(members []gossip.Member, now time.Time) {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	for _, m := range members {
		if m.Status == gossip.StatusAlive {
			delete(hr.downSince, m.Name)
			delete(hr.dialAnswers, m.Name)
		} else if _, ok := hr.downSince[m.Name]; !ok {
			hr.downSince[m.Name] = now
		}
	}
}

// observeAsFollower records and returns which hosts are alive in gossip, while another host leads. The boolean is true if a
// newly joined host is not in gossip yet and is only assumed to be alive.
func (hr *HostReports) observeAsFollower(hosts []state.Host, members []gossip.Member, now time.Time) (obs state.Observations, awaitingNewHost bool) {
	hr.trackDownHosts(members, now)
	all := mesh.ByName(members)
	hr.mu.Lock()
	defer hr.mu.Unlock()
	obs.Hosts = make(map[string]state.HostObs, len(hosts))
	for _, h := range hosts {
		hr.noteFirstSeen(h, now)
		m := mesh.MemberOf(all, h)
		alive := hr.isAlive(h, m, now)
		awaitingNewHost = awaitingNewHost || alive && m.Name == ""
		obs.Hosts[h.Name] = state.HostObs{Alive: alive}
	}
	return obs, awaitingNewHost
}

// noteFirstSeen notes when a host was first seen in the roster.
func (hr *HostReports) noteFirstSeen(h state.Host, now time.Time) {
	if _, ok := hr.firstSeenAt[h.ID]; !ok {
		hr.firstSeenAt[h.ID] = now
	}
}

// isAlive reports whether a host is alive in gossip. A new host that gossip does not know yet counts as alive for
// arriveTime. Otherwise several hosts joining at once would look like a mass failure, which pauses automatic moves.
func (hr *HostReports) isAlive(h state.Host, m gossip.Member, now time.Time) bool {
	if m.Name == "" {
		return hr.isInJoinGracePeriod(h, now)
	}
	return m.Status == gossip.StatusAlive
}

func (hr *HostReports) isInJoinGracePeriod(h state.Host, now time.Time) bool {
	return mesh.NormalizeReportAge(now.Sub(hr.firstSeenAt[h.ID]), hr.pace.Heartbeat()) < arriveTime
}

// observe combines the reports and the gossip state into observations for planner.Decide.
func (hr *HostReports) observe(hosts []state.Host, members []gossip.Member, now time.Time) state.Observations {
	return hr.observeApps(hosts, everyApp, members, now)
}

// observeApps is observe with only the copies of the apps for which covers returns true.
func (hr *HostReports) observeApps(hosts []state.Host, covers func(app string) bool, members []gossip.Member, now time.Time) state.Observations {
	hr.trackDownHosts(members, now)
	all := mesh.ByName(members)
	hr.mu.Lock()
	defer hr.mu.Unlock()
	obs := state.Observations{Hosts: make(map[string]state.HostObs, len(hosts)), Settled: true, Now: hr.majorityClock(now)}
	for _, h := range hosts {
		hr.noteFirstSeen(h, now)
		m := mesh.MemberOf(all, h)
		ho := hr.hostObs(h, m, now)
		if ho.Reported {
			hr.byHost[h.Name].addCopiesTo(&ho, covers, now)
		}
		ho.Joining = h.Enrolled > hr.inherited.Load() && ho.Alive && hr.isInJoinGracePeriod(h, now) && (m.Name == "" || !ho.Reported)
		if m.Status == gossip.StatusAlive && !ho.Reported && mesh.NormalizeReportAge(now.Sub(hr.waitingSince), hr.heartbeat) < settleTime {
			obs.Settled = false
		}
		obs.Hosts[h.Name] = ho
	}
	return obs
}

// copiesWithFiles returns HostObs.Files. An agent of the last release reports only which apps have files.
func copiesWithFiles(r peerapi.Report, covers func(app string) bool, levelsBehind uint) map[topology.CopyKey]bool {
	if len(r.Files) == 0 && levelsBehind == 0 {
		return nil
	}
	files := map[topology.CopyKey]bool{}
	for _, key := range r.Files {
		if covers(key.App) {
			files[key] = true
		}
	}
	if state.WriterLevel+levelsBehind <= state.Level {
		return files
	}

	for _, c := range r.Copies {
		var key topology.CopyKey
		if key.UnmarshalText([]byte(c.ID)) == nil && covers(key.App) &&
			slices.ContainsFunc(r.Stored, func(st peerapi.Stored) bool { return st.App == key.App && st.Bytes > 0 }) {
			files[key] = true
		}
	}
	return files
}

// hostObs builds the observation of one host, without its copies, from its gossip member and its last report. The caller holds mu.
func (hr *HostReports) hostObs(h state.Host, m gossip.Member, now time.Time) state.HostObs {
	ho := state.HostObs{
		Alive:     hr.isAlive(h, m, now),
		Left:      m.Status == gossip.StatusLeft,
		Arch:      clip.Text(m.Tags[mesh.TagArch]),
		ReportAge: mesh.NormalizeReportAge(min(now.Sub(hr.waitingSince), now.Sub(hr.firstSeenAt[h.ID])), hr.heartbeat),
	}
	if answer, asked := hr.dialAnswers[h.Name]; !ho.Alive {
		ho.Hung, ho.NoAgent, ho.Asking = answer == dialAccepted, answer == dialRefused, !asked
	}
	if at, ok := hr.downSince[h.Name]; ok {
		ho.DownFor = now.Sub(at)
	}
	if m.Name == "" { // gossip does not know the host
		ho.DownFor = ho.ReportAge
	} else {
		ho.LevelsBehind = state.Level - min(mesh.LevelOf(m), state.Level)
	}

	// Everything below needs a report, except that a cordon may also come from gossip.
	r, ok := hr.byHost[h.Name]
	// A report is more reliable than gossip. If this leader has none yet, wait until it is overdue before falling back on
	// gossip.
	if ok && r.HostID == h.ID || !ok && !mesh.IsReportRecent(ho.ReportAge) {
		ho.Cordon = cordonOf(hr.lastReportLocked(h.Name, now), m)
	}
	ho.CordonedFor, ho.Unmeasured = hr.trackCordon(h.Name, ho.Cordon, now), ho.Cordon == topology.CordonDiskFull && !r.StoredFresh
	if !ok || r.HostID != h.ID {
		return ho
	}

	age := now.Sub(r.receivedAt)
	ho.Reported, ho.ReportAge = true, reportAge(age, max(r.interval, hr.heartbeat), ho.DownFor)
	ho.HostFacts, ho.DataFacts, ho.ReflexFacts = r.HostFacts, r.DataFacts, r.ReflexFacts
	// The leader repeats these facts in its answers and in the log, so a host must not choose their size.
	ho.Disk, ho.ImageArch = clip.Text(r.Disk), clip.Text(r.ImageArch)
	ho.Kept, ho.Wants = r.Kept[:min(len(r.Kept), state.MaxKept)], r.Wants[:min(len(r.Wants), state.MaxAddresses)]

	ho.OwnLabels, ho.Paths, ho.Misses = r.Labels, r.paths, unreachedHosts(r.Report)
	for i := 0; ho.Cordon != "" && i < len(r.Stored); i++ {
		if st := r.Stored[i]; st.Bytes >= state.MuchData || st.More || st.Scratch > 0 || st.File != "" {
			ho.Undeclared = append(ho.Undeclared, st.App)
		}
	}

	ho.NoImages = r.ImageArch == ""
	ho.Arch = cmp.Or(ho.Arch, ho.ImageArch) // gossip may not know the host yet

	ho.NoServices = r.Services == nil || r.Services.Mode == api.ServicesOff
	if r.Services == nil || r.Services.Mode != api.ServicesKernel {
		ho.NoNetwork = state.NoNetworkServices
	} else if strings.Contains(m.Addr, ":") {
		ho.NoNetwork = state.NoNetworkIPv6
	} else {
		ho.NoNetwork = state.NoNetwork(state.Clip(r.Services.Link.Why))
	}
	ho.OwnsAddress = r.Address != nil && r.Address.Own

	for _, t := range r.Transfers {
		if ho.Transfers == nil {
			ho.Transfers = make(map[uint64]state.TransferObs)
		}
		t.Why = state.Clip(t.Why)
		ho.Transfers[t.ID] = t.TransferObs
	}
	for _, m := range r.Mirrors {
		if ho.Mirrors == nil {
			ho.Mirrors = make(map[topology.CopyKey]state.MirrorObs)
		}
		m.Why, m.Backup.Why, m.Backup.Snapshot = state.Clip(m.Why), state.Clip(m.Backup.Why), clip.Text(m.Backup.Snapshot)
		m.Emptied = topology.DirSet(state.Clip(string(m.Emptied)))
		ho.Mirrors[m.Copy] = m
	}
	for _, b := range r.Backups {
		if ho.Backups == nil {
			ho.Backups = make(map[topology.CopyKey]state.BackupObs)
		}
		b.Why, b.Snapshot, b.Database = state.Clip(b.Why), clip.Text(b.Snapshot), state.Clip(b.Database)
		ho.Backups[b.Copy] = b.BackupObs
	}
	ho.Ingress = r.Ingress != nil && r.Ingress.Ready
	for _, t := range r.Trials {
		if ho.Trials == nil {
			ho.Trials = make(map[string]state.TrialObs)
		}
		ho.Trials[t.App] = t.Obs(age)
	}
	return ho
}

// addCopiesTo sets HostObs.Copies and HostObs.Files, for the apps for which covers returns true.
func (r receivedReport) addCopiesTo(ho *state.HostObs, covers func(app string) bool, now time.Time) {
	age := now.Sub(r.receivedAt)
	ho.Files, ho.Copies = copiesWithFiles(r.Report, covers, ho.LevelsBehind), map[topology.CopyKey]state.CopyObs{}
	for i := range r.Copies {
		c := &r.Copies[i]
		if id, err := workload.ParseCopyID(c.ID); err == nil && covers(id.App) {
			co := c.Obs(age)
			if u, ok := r.unready[c.ID]; ok {
				// Both the leader and the host measure how long the copy has been unready. Either timer can be reset, by a
				// change of leader or by a restart of the agent, so use the longer time.
				co.UnreadyFor = max(now.Sub(u.Since), time.Duration(c.UnreadyMS)*time.Millisecond+age, 1)
			}
			ho.Copies[topology.CopyKey{App: id.App, N: id.N}] = co
		}
	}
}

// reportAge converts the age of a host's last report to the time scale of a small mesh, for which the planner's thresholds
// are set. A large mesh has a longer heartbeat interval. A host there is treated as failed after 2.5 intervals, or after
// about one if gossip has also seen it down that long. An overdue report still counts as late without extra delay. So when
// many hosts fail together, the planner sees them all as late before it acts on the first.
func reportAge(age, heartbeat, downFor time.Duration) time.Duration {
	extra := heartbeat - mesh.ReportEvery
	overdue := age - extra
	if downFor < extra {
		overdue = min(overdue, mesh.MissedReport-1)
	}
	return max(mesh.NormalizeReportAge(age, heartbeat), overdue)
}

// leaseReportedEnded reports whether the holder has reported a lease as ended for good.
func (hr *HostReports) leaseReportedEnded(l state.Lease) bool {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	r, ok := hr.byHost[l.Host]
	return ok && r.HostID == l.HostID && slices.Contains(r.Ended, state.LeaseRef{App: l.App, Token: l.Token})
}
