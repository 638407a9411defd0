package metrics

import (
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// family identifies a Prometheus metric family. It is an index into the families array below.
type family int

const (
	buildInfo family = iota
	inMesh
	members
	hasLeader
	isLeader
	isVoter
	frozen
	frozenApps
	certExpiry
	unsentEvents
	slowdown
	leaseLeft
	reflexFirings

	copyReady
	copyRestarts
	copyStart
	copyCPU
	copyMemory

	requests
	requestDuration

	routeCertExpiry
	routeCertFails
	mirrorLate
	mirrorTaken
	backupLate
	backupTaken

	hostAlive
	voters
	gateClosed
	addressHeld
	choreTrouble
	choreDone
	appWanted
	appReady
	appState
	appLevel
	appRollout
	release
	liveHeld
	trouble
)

const (
	gauge   = prometheus.GaugeValue
	counter = prometheus.CounterValue
)

// families describes the metrics of a Snapshot. None has the label host or mesh, because the Prometheus target list adds
// those to every series.
var families = [...]struct {
	name   string
	kind   prometheus.ValueType
	labels []string
	help   string
}{
	buildInfo:     {"ganglion_build_info", gauge, []string{"version"}, "1, with the release of the agent."},
	inMesh:        {"ganglion_in_mesh", gauge, nil, "1 if this host is a member of a mesh."},
	members:       {"ganglion_gossip_members", gauge, []string{"state"}, "Hosts by their state in gossip, as this host sees them."},
	hasLeader:     {"ganglion_has_leader", gauge, nil, "1 if a leader receives the reports of this host."},
	isLeader:      {"ganglion_leader", gauge, nil, "1 if this host leads."},
	isVoter:       {"ganglion_voter", gauge, nil, "1 if this host is a voter."},
	frozen:        {"ganglion_frozen", gauge, nil, "1 if this host knows of a freeze of the whole mesh."},
	frozenApps:    {"ganglion_frozen_apps", gauge, nil, "Apps that are frozen by name, as far as this host knows."},
	certExpiry:    {"ganglion_certificate_expiry_timestamp_seconds", gauge, nil, "Unix time at which the certificate of this host expires."},
	unsentEvents:  {"ganglion_events_unsent", gauge, nil, "Events of this host that NATS has not confirmed."},
	slowdown:      {"ganglion_slowdown", gauge, nil, "Factor by which this agent stretches its periodic work because it or the voters lack CPU time; 1 is none."},
	leaseLeft:     {"ganglion_lease_remaining_seconds", gauge, []string{"app"}, "Time for which a singleton may run on this host without a renewal."},
	reflexFirings: {"ganglion_reflex_firings_total", counter, []string{"app", "reflex", "outcome"}, "Firings of a reflex on this host, by outcome."},

	copyReady:    {"ganglion_copy_ready", gauge, []string{"app", "copy"}, "1 if the copy is ready."},
	copyRestarts: {"ganglion_copy_restarts_total", counter, []string{"app", "copy"}, "Restarts of the copy since it was placed or updated."},
	copyStart:    {"ganglion_copy_start_time_seconds", gauge, []string{"app", "copy"}, "Unix time at which the running copy started."},
	copyCPU:      {"ganglion_copy_cpu_seconds_total", counter, []string{"app", "copy"}, "CPU time of all processes of the copy."},
	copyMemory:   {"ganglion_copy_memory_bytes", gauge, []string{"app", "copy"}, "Memory of all processes of the copy."},

	requests:        {"ganglion_ingress_requests_total", counter, []string{"app", "version", "code"}, "Requests that the ingress of this host has answered."},
	requestDuration: {name: "ganglion_ingress_request_duration_seconds", labels: []string{"app", "version"}, help: "Duration of those requests."}, // a histogram

	choreTrouble: {"ganglion_backup_chore_trouble", gauge, []string{"target", "chore"}, "1 if the chore of the backup target has failed or is late."},
	choreDone:    {"ganglion_backup_chore_success_timestamp_seconds", gauge, []string{"target", "chore"}, "When the chore of the backup target last succeeded."},

	addressHeld: {"ganglion_address_held", gauge, []string{"address"}, "1 if a host holds the claimed address, 0 if one should and none does."},
	routeCertExpiry: {
		"ganglion_route_certificate_expiry_timestamp_seconds", gauge, []string{"name"},
		"Unix time at which the certificate of the name ends; 0 if it has none.",
	},
	routeCertFails: {
		"ganglion_route_certificate_failing", gauge, []string{"name"},
		"1 if the last attempt to get or check a certificate for the name has failed.",
	},

	mirrorLate: {"ganglion_mirror_late", gauge, []string{"app", "copy"}, "1 if a mirror of the copy is old or cannot be made."},
	mirrorTaken: {
		"ganglion_mirror_timestamp_seconds", gauge, []string{"app", "copy"},
		"Unix time up to which the newest mirror on another host has all writes of the copy.",
	},
	backupLate:  {"ganglion_backup_late", gauge, []string{"app", "copy"}, "1 if the last backup of the copy has failed, or one is overdue."},
	backupTaken: {"ganglion_backup_timestamp_seconds", gauge, []string{"app", "copy"}, "Unix time of the content of the last backup of the copy."},

	hostAlive:  {"ganglion_host_alive", gauge, []string{"member"}, "1 if the leader counts the enrolled host as alive."},
	voters:     {"ganglion_raft_voters", gauge, []string{"state"}, "Voters, by whether they answer the leader."},
	gateClosed: {"ganglion_failure_gate_closed", gauge, nil, "1 if the failure gate stops automatic moves."},
	appWanted:  {"ganglion_app_copies_wanted", gauge, []string{"app"}, "Copies that the app should have."},
	appReady:   {"ganglion_app_copies_ready", gauge, []string{"app"}, "Copies of the app that are ready."},
	appState:   {"ganglion_app_state", gauge, []string{"app", "state"}, "1, with the present state of the app."},
	appLevel:   {"ganglion_app_level", gauge, []string{"app", "level"}, "1, with the level that the dashboard gives the app: well, warning or critical."},
	trouble:    {"ganglion_trouble", gauge, []string{"kind", "level", "app", "subject"}, "1 for each trouble of the mesh."},
	liveHeld:   {"ganglion_live_held", gauge, []string{"set"}, "1 if the live program of the set has a trouble."},
	appRollout: {"ganglion_app_rollout_state", gauge, []string{"app", "state"}, "1, with the state of the present or last rollout of the app."},
	release:    {"ganglion_release", gauge, []string{"project", "outcome", "note"}, "Number of the present release of the project."},
}

// collector turns a Snapshot into metrics at each scrape. It keeps no series between scrapes, so those of a deleted app
// disappear with it.
type collector struct {
	host    HostStateSource
	version string
	firings *firingCounts
	descs   [len(families)]*prometheus.Desc
}

func newCollector(host HostStateSource, version string, f *firingCounts) *collector {
	c := &collector{host: host, version: version, firings: f}
	for i, family := range families {
		c.descs[i] = prometheus.NewDesc(family.name, family.help, family.labels, nil)
	}
	return c
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
}

// emitFunc emits one sample of a metric, with the values of that metric's labels.
type emitFunc func(f family, value float64, labels ...string)

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	emit := func(f family, value float64, labels ...string) {
		m, err := prometheus.NewConstMetric(c.descs[f], families[f].kind, value, labels...)
		if err != nil {
			m = prometheus.NewInvalidMetric(c.descs[f], err) // fails the scrape
		}
		ch <- m
	}

	s := c.host.Snapshot()
	emit(buildInfo, 1, c.version)
	emit(inMesh, boolToFloat(s != nil))
	if s == nil {
		return
	}
	for r, counts := range c.firings.retainOnly(s.Reflexes) {
		for outcome, n := range counts {
			emit(reflexFirings, float64(n), r.App, r.Name, outcomeNames[outcome])
		}
	}

	collectHost(emit, s)
	for _, one := range s.Copies {
		collectCopy(emit, one)
	}
	for _, t := range s.Traffic {
		c.collectTraffic(ch, emit, t)
	}
	if s.Mesh != nil {
		collectMesh(emit, s.Mesh)
	}
}

func collectHost(emit emitFunc, s *Snapshot) {
	byState := map[gossip.Status]int{gossip.StatusAlive: 0, gossip.StatusFailed: 0, gossip.StatusLeft: 0}
	for _, m := range s.Members {
		byState[m.Status]++
	}
	for state, n := range byState {
		emit(members, float64(n), string(state))
	}

	emit(hasLeader, boolToFloat(s.HasLeader))
	emit(isLeader, boolToFloat(s.Leader))
	emit(isVoter, boolToFloat(s.Voter))
	emit(frozen, boolToFloat(s.Frozen))
	emit(frozenApps, float64(s.FrozenApps))
	emit(certExpiry, float64(s.CertExpires.Unix()))
	emit(unsentEvents, float64(s.UnsentEvents))
	emit(slowdown, float64(s.Slowdown))
	for app, left := range s.Leases {
		emit(leaseLeft, left.Seconds(), app)
	}
}

func collectCopy(emit emitFunc, c Copy) {
	labels := []string{c.App, strconv.Itoa(c.N)}
	emit(copyReady, boolToFloat(c.Ready), labels...)
	emit(copyRestarts, float64(c.Restarts), labels...)
	if !c.Started.IsZero() {
		emit(copyStart, float64(c.Started.UnixMilli())/1e3, labels...)
	}
	if c.Measured {
		emit(copyCPU, c.CPUSeconds, labels...)
		emit(copyMemory, float64(c.Memory), labels...)
	}
}

func (c *collector) collectTraffic(ch chan<- prometheus.Metric, emit emitFunc, t api.Traffic) {
	for code, n := range t.Codes {
		emit(requests, float64(n), t.App, t.Version, strconv.Itoa(code))
	}
	if t.Timed == 0 {
		return
	}
	buckets := make(map[float64]uint64, len(t.Durations))
	for _, b := range t.Durations {
		buckets[b.LE] = b.Count
	}
	m, err := prometheus.NewConstHistogram(c.descs[requestDuration], t.Timed, t.Seconds, buckets, t.App, t.Version)
	if err != nil {
		m = prometheus.NewInvalidMetric(c.descs[requestDuration], err)
	}
	ch <- m
}

func collectMesh(emit emitFunc, m *MeshSnapshot) {
	for name, alive := range m.Hosts {
		emit(hostAlive, boolToFloat(alive), name)
	}

	emit(voters, float64(m.HealthyVoters), "healthy")
	emit(voters, float64(m.UnhealthyVoters), "unhealthy")
	emit(gateClosed, boolToFloat(m.GateClosed))
	for _, a := range m.Addresses {
		emit(addressHeld, boolToFloat(a.Host != ""), a.Address)
	}
	for _, c := range m.BackupChores {
		emit(choreTrouble, boolToFloat(c.Trouble()), c.Target, string(c.Kind))
		if !c.Done.IsZero() {
			emit(choreDone, float64(c.Done.Unix()), c.Target, string(c.Kind))
		}
	}

	collectCertificates(emit, m.Apps)
	collectTroubles(emit, m.Verdict.All)
	for set, held := range m.LiveHeld {
		emit(liveHeld, boolToFloat(held), set)
	}

	released := map[string]bool{}
	for _, a := range m.Apps {
		if r := a.Release; r.Number != 0 && !released[a.Set] {
			released[a.Set] = true
			emit(release, float64(r.Number), a.Set, string(r.Outcome), r.Note)
		}
		emit(appWanted, float64(a.Want), a.App)
		emit(appReady, float64(a.Ready), a.App)
		emit(appState, 1, a.App, string(a.State))
		emit(appLevel, 1, a.App, string(m.Verdict.WorstSeverityOfApp(a)))
		for _, d := range a.Data {
			collectMirrorAndBackup(emit, d)
		}
		switch {
		case a.Rollout == topology.Rollout{}:
		case a.Rollout.Outcome == "":
			emit(appRollout, 1, a.App, "running")
		default:
			emit(appRollout, 1, a.App, string(a.Rollout.Outcome))
		}
	}
}

func collectTroubles(emit emitFunc, all []troubles.Trouble) {
	seen := map[[4]string]bool{}
	for _, t := range all {
		_, subject, _ := strings.Cut(t.Key, "/")
		if labels := [4]string{string(t.Kind), string(t.Level), t.App, subject}; !seen[labels] {
			seen[labels] = true
			emit(trouble, 1, labels[:]...)
		}
	}
}

func collectCertificates(emit emitFunc, apps []topology.AppStatus) {
	seen := map[string]bool{}
	for _, a := range apps {
		for _, r := range a.Routes {
			if r.TLS != intent.TLSOff && !seen[r.Name] {
				seen[r.Name] = true
				emit(routeCertExpiry, float64(r.Until), r.Name)
				emit(routeCertFails, boolToFloat(r.Failing != 0), r.Name)
			}
		}
	}
}

func collectMirrorAndBackup(emit emitFunc, d topology.CopyData) {
	app, n, _ := strings.Cut(d.Copy, "/")
	if m := d.Mirror; m != nil {
		emit(mirrorLate, boolToFloat(m.Late), app, n)
		if !m.Taken.IsZero() {
			emit(mirrorTaken, float64(m.Taken.UnixMilli())/1e3, app, n)
		}
	}
	if b := d.Backup; b != nil {
		emit(backupLate, boolToFloat(b.Late), app, n)
		if !b.Taken.IsZero() {
			emit(backupTaken, float64(b.Taken.UnixMilli())/1e3, app, n)
		}
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
