package planner

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

const (
	// mirrorSlack is the extra time, beyond two update intervals, before a mirror counts as late. It allows for the restart
	// of an agent.
	mirrorSlack = time.Minute
	// backupSlack is the grace period for a scheduled backup. After it, the backup is reported as late.
	backupSlack = time.Hour
	// backupSkew is the tolerated clock skew for backup timestamps. For example, a backup stamped 02:57 is accepted as the
	// one scheduled for 03:00.
	backupSkew = 5 * time.Minute
)

// addMirrorStatus adds the state of a copy's mirror and backup to its data status. If either is overdue and the app is
// otherwise healthy, it also adds a warning to the app's status.
func (sb *statusBuilder) addMirrorStatus(a *appPlan, home state.Home, d *topology.CopyData, st *topology.AppStatus) {
	if m, ok := a.Spec.Mirror(); ok {
		d.Mirror = sb.mirrorStatus(a, home, m)
	}
	if b, _ := a.Spec.Backup(); a.CopyHasOwnBackups(home) {
		d.Backup = sb.view.backupStatus(a, home, b)
		d.Backup.Proof = sb.view.statusOfProof(a, home)
		d.Backup.Series, d.Backup.Load = sb.view.state.HistoryIDForDumps(a.App), sb.view.dumpLoadStatus(a)
		d.Backup.Overwrites = a.restoreAffectsOtherCopies(home)
	}

	before := st.Why
	switch {
	case st.State != topology.AppSteady || before != "" && d.Loss == "" && d.OlderHost == "":
	case d.Mirror != nil && d.Mirror.Late:
		st.Why = fmt.Sprintf("%s; the mirror of %s is late: %s", before, d.Copy, d.Mirror.Why)
	case d.Backup != nil && d.Backup.Late:
		st.Why = fmt.Sprintf("%s; the backup of %s is late: %s", before, d.Copy, d.Backup.Why)
	}
	st.Why = strings.TrimPrefix(st.Why, "; ")
}

func (sb *statusBuilder) mirrorStatus(a *appPlan, home state.Home, m intent.Mirror) *topology.MirrorStatus {
	st, now := &topology.MirrorStatus{}, sb.view.obs.Now
	if holder, o := sb.view.newestMirror(a, home); o.Taken != 0 {
		st.Taken, st.Host, st.Emptied = timeFromMillis(o.Taken), holder.Host, o.Emptied
		st.MayLoseMS = max(now.Sub(st.Taken).Milliseconds(), max(m.Every.Std().Milliseconds(), o.TookMS)+o.TookMS)
	}

	others := 0
	for i, x := range home.Holders {
		host, o := sb.view.byName[x.Host], sb.view.mirrorReportFrom(x.Host, a, home)
		holderStatus := topology.HolderStatus{
			Host: x.Host, Taken: timeFromMillis(o.Taken), Bytes: o.Bytes, PauseMS: o.PauseMS, Done: o.Done, Total: o.Total, Why: o.Why,
		}
		if holderStatus.Lacks = a.describeLack(x.Host); !host.obs.Alive {
			holderStatus.Why = "host " + x.Host + ", which holds it, does not answer"
		}
		st.Holders = append(st.Holders, holderStatus)
		if x.Host != home.Host {
			others++
		}
		if i >= m.Hosts { // a holder beyond the declared number is being replaced
			continue
		}
		if limit := m.MaxPause.Std().Milliseconds(); o.LongPauseMS > max(limit/2, st.LongPauseMS) {
			st.LongPauseMS, st.MaxPauseMS = o.LongPauseMS, limit
		}
		overdue := o.Taken != 0 && now.Sub(holderStatus.Taken) > mirrorOverdueThreshold(m, o)
		if overdue || o.Taken == 0 && holderStatus.Why != "" {
			st.Late, st.Why = true, cmp.Or(holderStatus.Why, "its round on "+x.Host+" takes long")
			st.LateSince = earliest(st.LateSince, sb.mirrorLateSince(host, m, o))
		}
		st.Why, st.Apart = cmp.Or(st.Why, holderStatus.Why), cmp.Or(st.Apart, o.Apart)
	}

	if holders, rest := sb.view.hostsNeedingFinalMirrorSync(a, home); rest.Since != 0 {
		st.LastRound, st.Behind = len(holders) > 0, others > 0 && !st.Taken.After(timeFromMillis(rest.Since))
	}

	if !st.Late && others < m.Hosts && sb.noHolderAvailable(a, home) {
		st.Late, st.Short, st.Why = true, true, fmt.Sprintf("it needs %s beside %s, and has %d", countText(m.Hosts, "host", "hosts"), home.Host, others)
		if slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return !a.trustsHostWithMirror(host) }) {
			st.Why += "; a worker holds only mirrors of apps that name it in place.hosts and have no backup"
		}
		if slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return a.trustsHostWithMirror(host) && !a.allowsMirrorOn(host) }) {
			st.Why += "; name more hosts in place.holders"
		}
	}
	return st
}

// mirrorLateSince returns the time at which a host's mirror became overdue.
func (sb *statusBuilder) mirrorLateSince(holder *hostPlan, m intent.Mirror, o state.MirrorObs) time.Time {
	switch {
	case o.Taken != 0:
		return timeFromMillis(o.Taken).Add(mirrorOverdueThreshold(m, o))
	case !holder.obs.Alive:
		return sb.view.obs.Now.Add(-holder.obs.DownFor).Truncate(time.Minute)
	}
	return timeFromMillis(o.Failing)
}

// earliest returns the earlier of two times, of which either may be zero.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// mirrorOverdueThreshold returns the age from which a mirror is late.
func mirrorOverdueThreshold(m intent.Mirror, o state.MirrorObs) time.Duration {
	return 2*(m.Every.Std()+time.Duration(o.TookMS)*time.Millisecond) + mirrorSlack
}

// noHolderAvailable reports whether the mesh has run out of hosts that could take another mirror of a copy. It returns false
// on a single-host mesh, not counting workers, if the mirror feeds backups. A local mirror is the expected setup there.
func (sb *statusBuilder) noHolderAvailable(a *appPlan, home state.Home) bool {
	alone := !slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return host.Name != home.Host && !host.Worker })
	if a.takesBackupsFromMirror() && alone || !sb.view.obs.Settled {
		return false
	}
	for _, host := range sb.view.hosts {
		if _, holds := home.MirrorOnHost(host.Name); !holds && host.Name != home.Host && host.mayHoldMirror() && a.allowsMirrorOn(host) {
			return false
		}
	}
	return true
}

func (v *meshView) backupStatus(a *appPlan, home state.Home, b intent.Backup) *topology.BackupStatus {
	st := &topology.BackupStatus{Target: b.To, Pending: home.Requested != 0}
	removed := a.copyByNumber(home.N) == nil && !a.Spec.PerHost && a.want > 0 && len(a.copies) >= a.want && a.Spec.DumpPort() == ""
	var o state.BackupObs
	switch dataHost := v.hostStoringData(&home); {
	case a.Spec.DumpPort() != "":
		home, o = v.databaseDumpStatus(a)
		st.Host = home.Host
	case b.AtHome() && dataHost != nil:
		st.Host, o = home.Host, dataHost.localBackupReport(a.copyKey(home))
	case !b.AtHome() && len(home.Holders) > 0:
		st.Host = home.Holders[0].Host
		o = v.mirrorReportFrom(st.Host, a, home).Backup
	default:
		return st
	}

	st.Retired = removed && (b.Dump != nil || o.Snapshot == "" && !o.Running)
	st.Snapshot, st.Taken, st.Pending = o.Snapshot, timeFromMillis(o.Taken), o.Served < home.Requested
	st.Running, st.Done, st.Total, st.Why, st.Late = o.Running, o.Done, o.Total, o.Why, o.Why != ""
	st.LateSince, st.Database, st.Vanished = timeFromMillis(o.Failing), o.Database, o.Vanished
	if st.Host != "" && !v.byName[st.Host].obs.Alive {
		st.Running, st.Why = false, "host "+st.Host+", which makes it, does not answer"
	}

	if schedule, err := cron.Parse(b.Schedule); err == nil && o.Taken != 0 {
		if due := schedule.Next(st.Taken.Add(backupSkew)); !due.IsZero() && v.obs.Now.Sub(due) > backupSlack {
			st.Late, st.Why = true, cmp.Or(st.Why, "it was due at "+formatTime(due))
			if !st.Running || o.Why != "" { // a backup that is running without an error may just be large, so set no LateSince
				st.LateSince = earliest(st.LateSince, due.Add(backupSlack).UTC())
			}
		}
	}

	// A copy that does not run cannot be dumped, so its backup is not late.
	if c := a.copyByNumber(home.N); st.Retired || b.Dump != nil && (a.Stopped || st.Host == "" || c == nil || c.Stopped) {
		st.Late, st.LateSince = false, time.Time{}
	}
	return st
}

// localBackupReport returns the status of the backups that a host makes directly from a copy's data, without a mirror. If the host
// cannot make them, the result says why.
func (h *hostPlan) localBackupReport(key topology.CopyKey) state.BackupObs {
	if h.Worker {
		return state.BackupObs{Served: math.MaxUint64, Why: "its home " + h.Name + " is a worker, which makes no backups; move the copy, or back up its mirror"}
	}
	return h.obs.Backups[key]
}

// timeFromMillis converts Unix milliseconds to a time in UTC. It maps 0 to the zero time.
func timeFromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// lostDataHostHint returns a status suffix for a copy whose data is on an unavailable host. It says when the copy will fail
// over, or what a user can do. remedies is the end of that suffix that has the text of the recovery.
func (sb *statusBuilder) lostDataHostHint(a *appPlan, home state.Home) (hint, remedies string) {
	recovery := sb.recoveryOf(a, home)
	if holder, newest := sb.view.newestMirror(a, home); newest.Taken != 0 && a.Spec.BeginsFromMirror() {
		m, _ := a.Spec.Mirror()
		switch why := sb.view.failoverRefusal(a, home); {
		case why != "":
			hint = "; on_loss waits for you, because " + why
		case slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return a.frozen }):
			hint = "; on_loss waits for ganglion thaw"
		case recovery.NoHost == "":
			return fmt.Sprintf("; it starts from its mirror on %s once %s has been off for %s", holder.Host, home.Host, m.LostAfter), ""
		}
	}
	return hint + recovery.String(), recovery.String()
}

// LastBackups returns the time of each copy's last backup in a backup target, as the hosts report it. For a host that
// does not answer, its last report counts.
func LastBackups(s *state.State, obs state.Observations, target string) map[topology.CopyKey]time.Time {
	sb, last := &statusBuilder{view: newMeshView(s, obs)}, map[topology.CopyKey]time.Time{}
	for _, a := range sb.view.apps {
		b, _ := a.Spec.Backup()
		for _, h := range a.Homes {
			if b.To != target || !a.CopyHasOwnBackups(h) {
				continue
			}
			if st := sb.view.backupStatus(a, h, b); !st.Taken.IsZero() {
				last[a.copyKey(h)] = st.Taken
			}
		}
	}
	return last
}
