package planner

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/cron"
)

const (
	// mirrorSlack is by how much a mirror may be older than two rounds before it is late. It covers
	// the restart of an agent.
	mirrorSlack = time.Minute
	// backupSlack is how long after its due time a backup is late.
	backupSlack = time.Hour
	// backupSkew is by how much the home's clock may date a backup before its due time.
	backupSkew = 5 * time.Minute
)

// addMirror adds the mirror and the backup of a copy to its data, and their trouble to a steady app.
func (sb *statusBuilder) addMirror(a *appPlan, h topology.Home, d *topology.CopyData, st *topology.AppStatus) {
	if m, ok := a.Spec.Mirror(); ok {
		d.Mirror = sb.mirrorStatus(a, h, m)
	}
	if b, _ := a.Spec.Backup(); a.BacksUp(h) {
		d.Backup = sb.backupStatus(a, h, b)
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

func (sb *statusBuilder) mirrorStatus(a *appPlan, h topology.Home, m intent.Mirror) *topology.MirrorStatus {
	st, now := &topology.MirrorStatus{}, sb.view.obs.Now
	if holder, o := sb.view.newestMirror(a, h); o.Taken != 0 {
		st.Taken, st.Host, st.Emptied = millis(o.Taken), holder.Host, o.Emptied
		st.MayLoseMS = max(now.Sub(st.Taken).Milliseconds(), max(m.Every.Std().Milliseconds(), o.TookMS)+o.TookMS)
	}
	others := 0
	for i, x := range h.Holders {
		host, o := sb.view.byName[x.Host], sb.view.mirrorOn(x.Host, a, h)
		one := topology.HolderStatus{Host: x.Host, Taken: millis(o.Taken), Bytes: o.Bytes, PauseMS: o.PauseMS, Done: o.Done, Total: o.Total, Why: o.Why}
		if !host.obs.Alive {
			one.Why = "host " + x.Host + ", which holds it, does not answer"
		}
		st.Holders = append(st.Holders, one)
		if x.Host != h.Host {
			others++
		}
		if i >= m.Hosts { // it is being replaced
			continue
		}
		if limit := m.MaxPause.Std().Milliseconds(); o.LongPauseMS > max(limit/2, st.LongPauseMS) {
			st.LongPauseMS, st.MaxPauseMS = o.LongPauseMS, limit
		}
		overdue := o.Taken != 0 && now.Sub(one.Taken) > lateAge(m, o)
		if overdue || o.Taken == 0 && one.Why != "" {
			st.Late, st.Why = true, cmp.Or(one.Why, "its round on "+x.Host+" takes long")
			st.LateSince = earliest(st.LateSince, sb.lateSince(host, m, o))
		}
		st.Why = cmp.Or(st.Why, one.Why)
	}
	if holders, rest := sb.view.lastRound(a, h); rest.Since != 0 {
		st.LastRound, st.Behind = len(holders) > 0, others > 0 && !st.Taken.After(millis(rest.Since))
	}
	if !st.Late && others < m.Hosts && sb.lacksHolder(a, h) {
		st.Late, st.Short, st.Why = true, true, fmt.Sprintf("it needs %s beside %s, and has %d", copiesText(m.Hosts, "host", "hosts"), h.Host, others)
		if slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return !a.trusts(host) }) {
			st.Why += "; a worker holds only mirrors of apps that name it in place.hosts and have no backup"
		}
		if slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return a.trusts(host) && !a.admits(host) }) {
			st.Why += "; name more hosts in place.holders"
		}
	}
	return st
}

// lateSince returns when the mirror on a holder became late.
func (sb *statusBuilder) lateSince(holder *hostPlan, m intent.Mirror, o topology.MirrorObs) time.Time {
	switch {
	case o.Taken != 0:
		return millis(o.Taken).Add(lateAge(m, o))
	case !holder.obs.Alive:
		return sb.view.obs.Now.Add(-holder.obs.DownFor).Truncate(time.Minute)
	}
	return millis(o.Failing)
}

// earliest returns the earlier of two times, of which either may be zero.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// lateAge returns the age from which a mirror is late.
func lateAge(m intent.Mirror, o topology.MirrorObs) time.Duration {
	return 2*(m.Every.Std()+time.Duration(o.TookMS)*time.Millisecond) + mirrorSlack
}

// lacksHolder reports whether a copy with too few holders gets no further one. On a mesh of one
// host, workers aside, that is normal for an app with backups of its mirror.
func (sb *statusBuilder) lacksHolder(a *appPlan, h topology.Home) bool {
	alone := !slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return host.Name != h.Host && !host.Worker })
	if a.savesMirror() && alone || !sb.view.obs.Settled {
		return false
	}
	for _, host := range sb.view.hosts {
		if _, holds := h.Holder(host.Name); !holds && host.Name != h.Host && host.mayHold() && a.admits(host) {
			return false
		}
	}
	return true
}

func (sb *statusBuilder) backupStatus(a *appPlan, h topology.Home, b intent.Backup) *topology.BackupStatus {
	st := &topology.BackupStatus{Target: b.To, Pending: h.Requested != 0}
	var o topology.BackupObs
	switch home := sb.view.homeHost(&h); {
	case b.AtHome() && home != nil:
		st.Host, o = h.Host, home.homeBackup(a.key(h))
	case !b.AtHome() && len(h.Holders) > 0:
		st.Host = h.Holders[0].Host
		o = sb.view.mirrorOn(st.Host, a, h).Backup
	default:
		return st
	}
	st.Snapshot, st.Taken, st.Pending = o.Snapshot, millis(o.Taken), o.Served < h.Requested
	st.Running, st.Done, st.Total, st.Why, st.Late = o.Running, o.Done, o.Total, o.Why, o.Why != ""
	st.LateSince, st.Database = millis(o.Failing), o.Database
	if !sb.view.byName[st.Host].obs.Alive {
		st.Running, st.Why = false, "host "+st.Host+", which makes it, does not answer"
	}
	if schedule, err := cron.Parse(b.Schedule); err == nil && o.Taken != 0 {
		if due := schedule.Next(st.Taken.Add(backupSkew)); !due.IsZero() && sb.view.obs.Now.Sub(due) > backupSlack {
			st.Late, st.Why = true, cmp.Or(st.Why, "it was due at "+stamp(due))
			if !st.Running || o.Why != "" { // a large backup takes its time
				st.LateSince = earliest(st.LateSince, due.Add(backupSlack).UTC())
			}
		}
	}
	if c := a.copy(h.N); b.Dump != nil && (a.Stopped || c == nil || c.Stopped) { // no dump is expected
		st.Late, st.LateSince = false, time.Time{}
	}
	return st
}

// homeBackup returns the state of the backups that a host makes of its own copy, or why it makes none.
func (h *hostPlan) homeBackup(key topology.CopyKey) topology.BackupObs {
	none := topology.BackupObs{Served: math.MaxUint64}
	switch {
	case h.Worker:
		none.Why = "its home " + h.Name + " is a worker, which makes no backups; move the copy, or back up its mirror"
	case !h.knows(topology.LineageLevel):
		none.Why = "its home " + h.Name + " has an agent of an earlier release, which backs up only mirrors; upgrade it"
	default:
		return h.obs.Backups[key]
	}
	return none
}

// millis returns a time in Unix milliseconds; 0 is the zero time.
func millis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// lossHint returns what becomes of a copy that waits for its home, or what a user can do about it.
func (sb *statusBuilder) lossHint(a *appPlan, h topology.Home) (hint string) {
	if holder, newest := sb.view.newestMirror(a, h); newest.Taken != 0 && a.Spec.BeginsFromMirror() {
		m, _ := a.Spec.Mirror()
		why := sb.view.failoverRefusal(a, h)
		if why == "" {
			return fmt.Sprintf("; it starts from its mirror on %s once %s has been off for %s", holder.Host, h.Host, m.LostAfter)
		}
		hint = "; on_loss waits for you, because " + why
	}
	r := sb.scheduler.remedies(a, h)
	if r.Empty = false; r.Stranded { // dataWaitReason has them
		return hint
	}
	return hint + r.String()
}
