package leader

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// settleTime bounds how long a new leader waits for every alive host's
	// report before it decides. It is a mesh.Silence.
	settleTime = 5 * time.Second
	// arriveTime is how long a host that was enrolled may take until gossip
	// knows it. It is a mesh.Silence.
	arriveTime = 10 * time.Second
)

// HostReports holds what a leader knows besides the log: the last report of
// each host and since when gossip has called it down. It is kept on every
// voter, so that a new leader knows since when a host is gone; reports reach
// only the leader. It is safe for concurrent use.
type HostReports struct {
	pace mesh.Pace
	// inherited is the revision at which this host took office. The hosts enrolled until then are
	// not joining, even if this agent has just met them.
	inherited atomic.Uint64

	mu     sync.Mutex
	byHost map[string]received
	bases  map[string]received // reports that begin has set aside; changes to one make it current
	grown  map[string]int      // see Complete
	down   map[string]time.Time
	takes  map[string]bool      // whether each probed host that looks dead accepts connections
	met    map[string]time.Time // when each host was first seen in the roster, by host id
	since  time.Time            // when this host took office or last stalled
	ran    time.Time            // when this agent was last seen to run, while it leads
	paced  time.Duration        // the heartbeat then
	read   reading              // of the clocks of all hosts
	seen   uint64               // counts reports
	fresh  chan struct{}        // closed at the next report

	selected  selections
	withdrawn names.Withdrawals
}

type received struct {
	api.Report
	paths   *topology.HostPathsObs // of Report
	at      time.Time
	since   time.Time          // from when the host has reported without a break
	every   time.Duration      // the heartbeat that the host was given
	unready map[string]Unready // copies that are not ready, by id
}

// Unready is since when a generation of a copy has not been ready. The time that a ready copy
// takes to stop does not count, so that a slow restart is no failure.
type Unready struct {
	generation uint64
	stopping   bool // the copy has been stopping since it was last ready
	Since      time.Time
}

// UnreadySince returns the unready copies of r, and keeps the start times in last.
func UnreadySince(last map[string]Unready, r api.Report, now time.Time) map[string]Unready {
	out := map[string]Unready{}
	for _, c := range r.Copies {
		if c.Ready {
			continue
		}
		u, ok := last[c.ID]
		if !ok || u.generation != c.Generation || u.stopping {
			u = Unready{generation: c.Generation, stopping: c.State == topology.CopyStopping, Since: now}
		}
		out[c.ID] = u
	}
	return out
}

func newHostReports(pace mesh.Pace) *HostReports {
	return &HostReports{
		pace:   pace,
		bases:  map[string]received{},
		byHost: map[string]received{},
		grown:  map[string]int{},
		down:   map[string]time.Time{},
		takes:  map[string]bool{},
		met:    map[string]time.Time{},
		fresh:  make(chan struct{}),

		selected: selections{},
	}
}

// takeOffice forgets reports made to earlier leaders and starts the time that
// hosts have to report.
func (o *HostReports) takeOffice(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.begin(now)
}

// begin sets the reports aside and starts the time that hosts have to make new ones. It is
// called with mu held.
func (o *HostReports) begin(now time.Time) {
	maps.Copy(o.bases, o.byHost)
	clear(o.byHost)
	clear(o.takes)
	clear(o.selected)
	o.since, o.ran, o.paced = now, now, o.pace.Heartbeat()
}

// stallLimit is the pause of the leader after which a punctual host can look silent. It is a
// mesh.Silence.
const stallLimit = mesh.MissedReport - mesh.ReportEvery

// noteRunning must be called at least once in each heartbeat while this host leads. After a stall
// it sets the reports aside and gives all hosts time to report again. Otherwise they would look
// silent, and the failure gate (S9) would stay shut for minutes, even in a later term.
func (o *HostReports) noteRunning(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if mesh.Silence(now.Sub(o.ran), max(o.pace.Heartbeat(), o.paced)) >= stallLimit {
		o.begin(now)
	}
	o.ran, o.paced = now, o.pace.Heartbeat()
}

// report stores r, and returns when the next report of its host is due. A report older than the
// one held, of the same agent run, is dropped.
func (o *HostReports) report(r api.Report, now time.Time) (every time.Duration) {
	every = max(o.pace.Heartbeat(), time.Duration(min(r.EveryMS, mesh.MaxHeartbeat.Milliseconds()))*time.Millisecond)
	o.mu.Lock()
	defer o.mu.Unlock()
	last, ok := o.byHost[r.Host]
	if ok && last.Boot == r.Boot && last.Seq >= r.Seq {
		return last.every
	}
	delete(o.bases, r.Host)
	since := now
	if mesh.Reports(o.silence(last, now)) {
		o.selected.note(last.Copies, now) // the last report was true until now
		if ok && last.Boot == r.Boot {
			since = last.since
		}
	}
	o.selected.note(r.Copies, now)
	o.byHost[r.Host] = received{Report: r, paths: &topology.HostPathsObs{Allowed: r.HostPaths, Found: r.Paths, Settings: r.Settings}, at: now, since: since, every: every, unready: UnreadySince(last.unready, r, now)}
	if !ok || !sameReport(last.Report, r) {
		o.seen++
		close(o.fresh)
		o.fresh = make(chan struct{})
	}
	return every
}

// holder returns the address of another machine that currently reports with the identity of r,
// empty if there is none.
func (o *HostReports) holder(r api.Report, now time.Time) string {
	last, ok := o.Of(r.Host, now).Current()
	if !ok || last.HostID != r.HostID || last.Boot == r.Boot || last.Addr == r.Addr || r.Addr == "" {
		return ""
	}
	return last.Addr
}

// Complete returns the report that the changes of a host make of its last one, current or not.
// It reports false if the host has to send a complete report: its last one is another, or the sizes
// of its changes add up to api.MaxReport, which bounds the report.
func (o *HostReports) Complete(c api.ReportChanges, hostID string, size int) (api.Report, bool) {
	o.mu.Lock()
	base, ok := o.byHost[c.Host]
	if !ok {
		base, ok = o.bases[c.Host]
	}
	if o.grown[c.Host] += size; o.grown[c.Host] > api.MaxReport {
		ok = false
		delete(o.grown, c.Host)
	}
	o.mu.Unlock()
	if !ok || base.HostID != hostID || base.Boot != c.Boot || base.Seq != c.Base {
		return api.Report{}, false
	}
	return base.With(c), true
}

// silence returns the mesh.Silence of a host. If the leader lacks CPU time it receives reports
// late, so its own heartbeat counts where that is longer.
func (o *HostReports) silence(r received, now time.Time) time.Duration {
	return mesh.Silence(now.Sub(r.at), max(r.every, o.paced))
}

// sameReport reports whether b adds nothing to a, apart from ages.
func sameReport(a, b api.Report) bool {
	return a.Boot == b.Boot && a.SliceIndex == b.SliceIndex && maps.Equal(a.Labels, b.Labels) && slices.Equal(a.PortsTaken, b.PortsTaken) &&
		a.Kernel == b.Kernel && a.Disk == b.Disk && slices.Equal(a.Ended, b.Ended) && slices.Equal(a.Stages, b.Stages) && slices.Equal(a.Wants, b.Wants) &&
		slices.EqualFunc(a.Transfers, b.Transfers, sameTransfer) && slices.Equal(a.Data, b.Data) && a.Addr == b.Addr && sameServices(a.Services, b.Services) &&
		slices.EqualFunc(a.Mirrors, b.Mirrors, sameMirror) && slices.EqualFunc(a.Backups, b.Backups, sameBackup) && sameMaintenance(a.Maintenance, b.Maintenance) &&
		(a.Settings == nil || b.Settings == nil || a.Settings.Given == b.Settings.Given) &&
		slices.Equal(a.Paths, b.Paths) && slices.Equal(a.Lineages, b.Lineages) && slices.Equal(a.Rests, b.Rests) && len(a.Kept) == len(b.Kept) && len(a.Failing) == len(b.Failing) &&
		slices.Equal(a.Reflexes, b.Reflexes) && a.Cordon == b.Cordon && slices.Equal(a.Outliers, b.Outliers) &&
		slices.EqualFunc(a.Trials, b.Trials, func(x, y api.TrialReport) bool { return x.Errors == y.Errors }) &&
		slices.EqualFunc(a.Copies, b.Copies, func(x, y api.CopyReport) bool {
			x.ReadyMS, x.AgeMS, x.UnreadyMS, x.BestMS = 0, 0, 0, 0
			y.ReadyMS, y.AgeMS, y.UnreadyMS, y.BestMS = 0, 0, 0, 0
			x.Since, y.Since = nil, nil
			x.DataBytes, x.DataWritten, y.DataBytes, y.DataWritten = 0, nil, 0, nil
			return x == y
		})
}

func sameMaintenance(a, b *topology.MaintenanceReport) bool {
	return a == b || a != nil && b != nil && *a == *b
}

// sameTransfer reports whether a and b differ only in their byte counts.
func sameTransfer(a, b api.TransferReport) bool {
	a.Bytes, a.Total, b.Bytes, b.Total = 0, 0, 0, 0
	return a == b
}

// sameMirror reports whether a and b differ only in figures that each round changes.
func sameMirror(a, b topology.MirrorObs) bool {
	lasting := func(o topology.MirrorObs) topology.MirrorObs {
		o.Backup.Done, o.Backup.Total = 0, 0
		return topology.MirrorObs{Copy: o.Copy, ID: o.ID, Taken: min(o.Taken, 1), Why: o.Why, Served: o.Served, Backup: o.Backup}
	}
	return lasting(a) == lasting(b)
}

// sameBackup reports whether a and b differ only in their byte counts.
func sameBackup(a, b topology.HomeBackup) bool {
	a.Done, a.Total, b.Done, b.Total = 0, 0, 0, 0
	return a == b
}

// Forget drops the records of a host that left the roster.
func (o *HostReports) Forget(host string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.byHost, host)
	delete(o.bases, host)
	delete(o.grown, host)
	delete(o.down, host)
	delete(o.takes, host)
}

// probed notes whether the kernel of a host that looks dead takes connections.
func (o *HostReports) probed(host string, takes bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if before, ok := o.takes[host]; !ok || before != takes {
		o.takes[host] = takes
		close(o.fresh)
		o.fresh = make(chan struct{})
	}
}

// News returns a channel that is closed at the next report that says something
// new.
func (o *HostReports) News() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.fresh
}

// Version counts the reports that said something new.
func (o *HostReports) Version() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.seen
}

// Of returns the last report of a host.
func (o *HostReports) Of(host string, now time.Time) mesh.Reported {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reported(host, now)
}

// reported is Of for a caller that holds mu.
func (o *HostReports) reported(host string, now time.Time) mesh.Reported {
	r, ok := o.byHost[host]
	if !ok {
		return mesh.Reported{Age: now.Sub(o.since)}
	}
	return mesh.NewReported(r.Report, now.Sub(r.at), o.silence(r, now))
}

// reaches returns the probe results by host. Unless always is set, it returns none if no host
// misses a port.
func (o *HostReports) reaches(now time.Time, always bool) map[string]reach.Result {
	o.mu.Lock()
	defer o.mu.Unlock()
	out, missed := map[string]reach.Result{}, always
	current := func(r received) bool { return r.Reach != nil && mesh.Reports(o.silence(r, now)) }
	for _, r := range o.byHost {
		missed = missed || current(r) && len(r.Reach.Missed) > 0
	}
	for host, r := range o.byHost {
		if missed && current(r) {
			out[host] = *r.Reach
		}
	}
	return out
}

// members notes since when gossip has called each host down.
func (o *HostReports) members(members []gossip.Member, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range members {
		if m.Status == gossip.StatusAlive {
			delete(o.down, m.Name)
			delete(o.takes, m.Name)
		} else if _, ok := o.down[m.Name]; !ok {
			o.down[m.Name] = now
		}
	}
}

// watch records and returns which hosts gossip calls alive, while another host leads. early
// reports whether a host counts as alive only because it is new.
func (o *HostReports) watch(hosts []topology.Host, members []gossip.Member, now time.Time) (obs topology.Observations, early bool) {
	o.members(members, now)
	all := mesh.ByName(members)
	o.mu.Lock()
	defer o.mu.Unlock()
	obs.Hosts = make(map[string]topology.HostObs, len(hosts))
	for _, h := range hosts {
		o.meet(h, now)
		m := mesh.MemberOf(all, h)
		alive := o.alive(h, m, now)
		early = early || alive && m.Name == ""
		obs.Hosts[h.Name] = topology.HostObs{Alive: alive}
	}
	return obs, early
}

// meet notes when a host was first seen in the roster.
func (o *HostReports) meet(h topology.Host, now time.Time) {
	if _, ok := o.met[h.ID]; !ok {
		o.met[h.ID] = now
	}
}

// alive reports whether gossip calls a host alive. An unknown host counts as alive for
// arriveTime: several new hosts at once must not close the failure gate (S9).
func (o *HostReports) alive(h topology.Host, m gossip.Member, now time.Time) bool {
	if m.Name == "" {
		return o.arriving(h, now)
	}
	return m.Status == gossip.StatusAlive
}

func (o *HostReports) arriving(h topology.Host, now time.Time) bool {
	return mesh.Silence(now.Sub(o.met[h.ID]), o.pace.Heartbeat()) < arriveTime
}

// observe puts reports and gossip together for planner.Decide.
func (o *HostReports) observe(hosts []topology.Host, members []gossip.Member, now time.Time) topology.Observations {
	o.members(members, now)
	all := mesh.ByName(members)
	o.mu.Lock()
	defer o.mu.Unlock()
	obs := topology.Observations{Hosts: make(map[string]topology.HostObs, len(hosts)), Settled: true, Now: o.clock(now)}
	for _, h := range hosts {
		o.meet(h, now)
		m := mesh.MemberOf(all, h)
		ho := o.hostObs(h, m, now)
		ho.Joining = h.Enrolled > o.inherited.Load() && ho.Alive && o.arriving(h, now) && (m.Name == "" || !ho.Reported)
		if m.Status == gossip.StatusAlive && !ho.Reported && mesh.Silence(now.Sub(o.since), o.paced) < settleTime {
			obs.Settled = false
		}
		obs.Hosts[h.Name] = ho
	}
	return obs
}

func (o *HostReports) hostObs(h topology.Host, m gossip.Member, now time.Time) topology.HostObs {
	ho := topology.HostObs{
		Alive:     o.alive(h, m, now),
		Left:      m.Status == gossip.StatusLeft,
		ReportAge: mesh.Silence(min(now.Sub(o.since), now.Sub(o.met[h.ID])), o.paced),
	}
	if takes, asked := o.takes[h.Name]; !ho.Alive {
		ho.Hung, ho.Asking = takes, !asked
	}
	if at, ok := o.down[h.Name]; ok {
		ho.DownFor = now.Sub(at)
	}
	if m.Name == "" { // gossip does not know it
		ho.DownFor = ho.ReportAge
	} else {
		level, _ := strconv.Atoi(m.Tags[mesh.TagLevel]) // no tag: the first level
		ho.LevelsBehind = uint(topology.Level - min(max(level, 0), topology.Level))
	}
	r, ok := o.byHost[h.Name]
	if ok && r.HostID == h.ID || !ok && !mesh.Reports(ho.ReportAge) { // a new leader first waits for the report
		ho.Cordon = cordonOf(o.reported(h.Name, now), m)
	}
	if !ok || r.HostID != h.ID {
		return ho
	}
	age := now.Sub(r.at)
	ho.Reported, ho.ReportAge = true, reportAge(age, max(r.every, o.paced), ho.DownFor)
	ho.Labels, ho.CPU, ho.Memory = r.Labels, r.CPU, r.Memory
	ho.OwnLabels, ho.Settings, ho.Misses = r.Labels, r.Settings, missesOf(r.Report)
	for i := 0; ho.Cordon != "" && i < len(r.Stored); i++ {
		if st := r.Stored[i]; st.Bytes >= topology.MuchData || st.Scratch > 0 || st.File != "" {
			ho.Undeclared = append(ho.Undeclared, st.App)
		}
	}
	ho.PortMin, ho.PortMax, ho.Ports, ho.CanUser = r.PortMin, r.PortMax, r.PortsTaken, r.CanUser
	ho.Boot, ho.Slice, ho.Stages, ho.Disk = r.Kernel, r.SliceIndex, r.Stages, clip.Text(r.Disk)
	ho.NoImages, ho.ImageArch = r.ImageArch == "", clip.Text(r.ImageArch)
	ho.Restic, ho.Maintenance = r.Restic, r.Maintenance
	ho.Checkpoints, ho.Paths = r.Data, r.paths
	ho.Lineages, ho.Rests, ho.Kept, ho.Free = r.Lineages, r.Rests, r.Kept[:min(len(r.Kept), topology.MaxKept)], r.Free
	if m.Name == "" && !r.Volumes { // gossip has not given its level yet, and only level 0 lacks volumes
		ho.LevelsBehind = topology.Level
	}
	ho.NoServices = r.Services == nil || r.Services.Mode == api.ServicesOff
	if r.Services == nil || r.Services.Mode != api.ServicesKernel {
		ho.NoNetwork = topology.NoNetworkServices
	} else if strings.Contains(m.Addr, ":") {
		ho.NoNetwork = topology.NoNetworkIPv6
	} else {
		ho.NoNetwork = topology.NoNetwork(topology.Clip(r.Services.Link.Why))
	}
	ho.Wants = r.Wants[:min(len(r.Wants), topology.MaxAddresses)]
	ho.OwnsAddress = r.Address != nil && r.Address.Own
	for _, t := range r.Transfers {
		if ho.Transfers == nil {
			ho.Transfers = make(map[uint64]topology.TransferObs)
		}
		ho.Transfers[t.ID] = topology.TransferObs{Synced: t.Synced, Done: t.Done, Bytes: t.Bytes, Total: t.Total, Why: topology.Clip(t.Why)}
	}
	for _, m := range r.Mirrors {
		if ho.Mirrors == nil {
			ho.Mirrors = make(map[topology.CopyKey]topology.MirrorObs)
		}
		m.Why, m.Backup.Why, m.Backup.Snapshot = topology.Clip(m.Why), topology.Clip(m.Backup.Why), clip.Text(m.Backup.Snapshot)
		m.Emptied = topology.DirSet(topology.Clip(string(m.Emptied)))
		ho.Mirrors[m.Copy] = m
	}
	for _, b := range r.Backups {
		if ho.Backups == nil {
			ho.Backups = make(map[topology.CopyKey]topology.BackupObs)
		}
		b.Why, b.Snapshot, b.Database = topology.Clip(b.Why), clip.Text(b.Snapshot), topology.Clip(b.Database)
		ho.Backups[b.Copy] = b.BackupObs
	}
	ho.Ingress = r.Ingress != nil && r.Ingress.Ready
	for _, t := range r.Trials {
		if ho.Trials == nil {
			ho.Trials = make(map[string]topology.TrialObs)
		}
		ho.Trials[t.App] = t.Obs(age)
	}
	ho.Copies = make(map[topology.CopyKey]topology.CopyObs, len(r.Copies))
	for _, c := range r.Copies {
		if id, err := workload.ParseCopyID(c.ID); err == nil {
			co := c.Obs(age)
			if u, ok := r.unready[c.ID]; ok {
				// The host's own count is the longer one after a change of leader, ours
				// after a restart of its agent.
				co.UnreadyFor = max(now.Sub(u.Since), time.Duration(c.UnreadyMS)*time.Millisecond+age, 1)
			}
			ho.Copies[topology.CopyKey{App: id.App, N: id.N}] = co
		}
	}
	return ho
}

// reportAge returns HostObs.ReportAge of a host with the heartbeat every, which gossip has called
// dead for downFor. An overdue host is late as soon as in a small mesh. It is silent after two and
// a half heartbeats, or after one if gossip backs that up. Gossip must have done so for a
// heartbeat: all hosts that failed with it are then late, as the failure gate (S9) requires.
func reportAge(age, every, downFor time.Duration) time.Duration {
	extra := every - mesh.ReportEvery
	overdue := age - extra
	if downFor < extra {
		overdue = min(overdue, mesh.MissedReport-1)
	}
	return max(mesh.Silence(age, every), overdue)
}

// hasEnded reports whether the holder has reported a lease as ended for good.
func (o *HostReports) hasEnded(l topology.Lease) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	r, ok := o.byHost[l.Host]
	return ok && r.HostID == l.HostID && slices.Contains(r.Ended, topology.LeaseRef{App: l.App, Token: l.Token})
}
