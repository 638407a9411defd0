package planner

import (
	"cmp"
	"fmt"
	"slices"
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
	m, ok := a.Spec.Mirror()
	if !ok {
		return
	}
	d.Mirror = sb.mirrorStatus(a, h, m)
	if b, ok := a.Spec.Backup(); ok {
		d.Backup = sb.backupStatus(a, h, b)
	}
	switch {
	case st.State != topology.AppSteady || st.Why != "":
	case d.Mirror.Late:
		st.Why = fmt.Sprintf("the mirror of %s is late: %s", d.Copy, d.Mirror.Why)
	case d.Backup != nil && d.Backup.Late:
		st.Why = fmt.Sprintf("the backup of %s is late: %s", d.Copy, d.Backup.Why)
	}
}

func (sb *statusBuilder) mirrorStatus(a *appPlan, h topology.Home, m intent.Mirror) *topology.MirrorStatus {
	st, now := &topology.MirrorStatus{}, sb.view.obs.Now
	if holder, o := sb.view.newestMirror(a, h); o.Taken != 0 {
		st.Taken, st.Host = millis(o.Taken), holder.Host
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
		overdue := o.Taken != 0 && now.Sub(one.Taken) > 2*(m.Every.Std()+time.Duration(o.TookMS)*time.Millisecond)+mirrorSlack
		if overdue || o.Taken == 0 && one.Why != "" {
			st.Late, st.Why = true, cmp.Or(one.Why, "its round on "+x.Host+" takes long")
		}
		st.Why = cmp.Or(st.Why, one.Why)
	}
	if !st.Late && others < m.Hosts && sb.lacksHolder(a, h) {
		st.Late, st.Why = true, fmt.Sprintf("it needs %s beside %s, and has %d", copiesText(m.Hosts, "host", "hosts"), h.Host, others)
		if slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return !a.trusts(host) }) {
			st.Why += "; a worker holds only mirrors of apps that name it in place.hosts and have no backup"
		}
	}
	return st
}

// lacksHolder reports whether a copy with too few holders gets no further one. On a mesh of one
// host, workers aside, that is normal for an app with a backup.
func (sb *statusBuilder) lacksHolder(a *appPlan, h topology.Home) bool {
	alone := !slices.ContainsFunc(sb.view.hosts, func(host *hostPlan) bool { return host.Name != h.Host && !host.Worker })
	if _, saved := a.Spec.Backup(); saved && alone || !sb.view.obs.Settled {
		return false
	}
	for _, host := range sb.view.hosts {
		if _, holds := h.Holder(host.Name); !holds && host.Name != h.Host && host.mayHold() && a.trusts(host) {
			return false
		}
	}
	return true
}

func (sb *statusBuilder) backupStatus(a *appPlan, h topology.Home, b intent.Backup) *topology.BackupStatus {
	st := &topology.BackupStatus{Target: b.To, Pending: h.Requested != 0}
	if len(h.Holders) == 0 {
		return st
	}
	st.Host = h.Holders[0].Host
	o := sb.view.mirrorOn(st.Host, a, h).Backup
	st.Snapshot, st.Taken, st.Pending = o.Snapshot, millis(o.Taken), o.Served < h.Requested
	st.Running, st.Done, st.Total, st.Why, st.Late = o.Running, o.Done, o.Total, o.Why, o.Why != ""
	if !sb.view.byName[st.Host].obs.Alive {
		st.Running, st.Why = false, "host "+st.Host+", which makes it, does not answer"
	}
	if schedule, err := cron.Parse(b.Schedule); err == nil && o.Taken != 0 {
		if due := schedule.Next(st.Taken.Add(backupSkew)); !due.IsZero() && sb.view.obs.Now.Sub(due) > backupSlack {
			st.Late, st.Why = true, cmp.Or(st.Why, "it was due at "+stamp(due))
		}
	}
	return st
}

// millis returns a time in Unix milliseconds; 0 is the zero time.
func millis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// mirrorHint returns what a user can do about a copy that waits for its home, if it has a mirror.
func (v *meshView) mirrorHint(a *appPlan, h topology.Home) string {
	holder, newest := v.newestMirror(a, h)
	m, _ := a.Spec.Mirror()
	switch {
	case newest.Taken == 0:
		return ""
	case a.Spec.BeginsFromMirror():
		return fmt.Sprintf("; it starts from its mirror on %s once %s has been off for %s", holder.Host, h.Host, m.LostAfter)
	}
	return fmt.Sprintf("; to start from its mirror: ganglion move %s/%d %s --from-mirror", a.Spec.Name, h.N, holder.Host)
}
