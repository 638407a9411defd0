package troubles

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// findDataTroubles finds an app's troubles with mirrors, backups, proofs and restores. Copies with the same kind of
// trouble share one finding. It gives the reason for the first such copy, and the earliest time at which any of them was
// affected.
func (f troubleFinder) findDataTroubles(st topology.AppStatus) (out []finding) {
	add := func(t finding, d topology.CopyData) {
		i := slices.IndexFunc(out, func(o finding) bool { return o.kind == t.kind })
		if i < 0 {
			t.app, t.copy, i = st.App, d.Copy, len(out)
			out = append(out, t)
		}
		if out[i].names = append(out[i].names, d.Copy); t.since.Before(out[i].since) {
			out[i].since = t.since
		}
	}

	for _, d := range st.Data {
		if d.Mirror != nil && d.Mirror.Late && isDataInUse(st, d) {
			add(f.describeLateMirror(d), d)
		}
		if d.Mirror != nil && d.Mirror.LongPauseMS != 0 && isDataInUse(st, d) {
			add(describeLongMirrorPause(d), d)
		}
		if d.Mirror != nil && d.Mirror.Apart != "" && isDataInUse(st, d) {
			add(finding{kind: MirrorApart, why: "After a failover, a row may lack its file. The joint rounds fail: " + d.Mirror.Apart + "."}, d)
		}
		if holder, ok := unfitHolder(d); ok && isDataInUse(st, d) {
			add(finding{kind: MirrorUnfit, why: "Host " + holder.Host + " lacks " + holder.Lacks + "."}, d)
		}
		if d.Backup != nil && d.Backup.Late && isDataInUse(st, d) {
			add(f.describeLateBackup(d), d)
		}
		if d.Backup != nil && d.Backup.Proof.Why != "" && isDataInUse(st, d) {
			add(f.describeFailedTestRestore(d), d)
		}
		if d.Backup != nil && d.Backup.Proof.Skipped != "" && isDataInUse(st, d) {
			add(finding{kind: ProofSkipped, why: phrase.FormatAsSentence("The app was not started, because " + d.Backup.Proof.Skipped)}, d)
		}
		if d.RestoreFailed && isDataInUse(st, d) {
			add(finding{kind: RestoreFailed, why: phrase.FormatAsSentence("The mesh could not restore " + d.Copy + " " + d.Stayed)}, d)
		}
	}
	if len(st.WithoutBackup) > 0 {
		out = append(out, finding{kind: BackupPartial, app: st.App, names: st.WithoutBackup, why: "A restore of the project would lack that data."})
	}
	return out
}

// unfitHolder returns a holder of a copy's mirror that cannot run the app.
func unfitHolder(d topology.CopyData) (topology.HolderStatus, bool) {
	if d.Mirror != nil {
		for _, holder := range d.Mirror.Holders {
			if holder.Lacks != "" {
				return holder, true
			}
		}
	}
	return topology.HolderStatus{}, false
}

// isDataInUse reports whether a copy's data can still change. It cannot if the app was scaled down below that copy.
// Copy 0 always counts, because other apps may mount its volumes.
func isDataInUse(st topology.AppStatus, d topology.CopyData) bool {
	return d.Copy == st.App+"/0" || slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == d.Copy })
}

func (f troubleFinder) describeLateMirror(d topology.CopyData) finding {
	m, last := d.Mirror, "No other host that answers has a mirror of "+d.Copy+"."
	if !m.Taken.IsZero() {
		last = "The newest mirror of " + d.Copy + " is on " + m.Host + " and was taken " + state.Ago(f.now.Sub(m.Taken)) + "."
	}
	t := finding{kind: MirrorLate, since: cmp.Or(m.LateSince, f.now), why: phrase.JoinSentences(phrase.FormatAsSentence(m.Why), last), suspects: hostRefs(d.Host)}
	for _, h := range m.Holders {
		t.suspects = append(t.suspects, resourceRef{host: h.Host})
	}
	if m.Short {
		t.kind, t.since = MirrorShort, time.Time{}
	}
	return t
}

func describeLongMirrorPause(d topology.CopyData) finding {
	need, limit := time.Duration(d.Mirror.LongPauseMS)*time.Millisecond, time.Duration(d.Mirror.MaxPauseMS)*time.Millisecond
	return finding{
		kind: MirrorPause,
		why:  fmt.Sprintf("A round of %s needs a pause of %s. Above max_pause = %s, the mirror and its backups stop.", d.Copy, need, limit),
	}
}

func (f troubleFinder) describeLateBackup(d topology.CopyData) finding {
	b, last := d.Backup, "No backup of "+d.Copy+" in "+d.Backup.Target+" is known."
	if !b.Taken.IsZero() {
		last = "The last backup of " + d.Copy + " in " + b.Target + " was taken " + state.Ago(f.now.Sub(b.Taken)) + "."
	}
	return finding{
		kind: BackupLate, since: cmp.Or(b.LateSince, f.now), why: phrase.JoinSentences(phrase.FormatAsSentence(b.Why), last),
		suspects: append(hostRefs(b.Host, d.Host), resourceRef{target: b.Target}),
	}
}

func (f troubleFinder) describeFailedTestRestore(d topology.CopyData) finding {
	p, last := d.Backup.Proof, "No backup of "+d.Copy+" has passed."
	if !p.Proved.IsZero() {
		last = "Backup " + p.Snapshot + " passed " + state.Ago(f.now.Sub(p.Proved)) + "."
	}
	return finding{kind: ProofFailed, since: p.Failed, why: phrase.JoinSentences(phrase.FormatAsSentence(p.Why), last)}
}

func describeLostWrites(app string, d topology.CopyData) finding {
	t := finding{kind: WritesLost, app: app, copy: d.Copy, why: phrase.FormatAsSentence(d.Loss)}
	if d.FoundOlder {
		t.kind = DataOlder
	}
	// Point the user to the backups. The last one made before the writes were lost is never pruned by the retention policy.
	if d.Backup != nil {
		t.why += " An earlier backup may have the writes (" + phrase.FormatCommand("backup", "list", app) + ")."
	}
	return t
}

// findUnsavedSecrets finds the secrets that backed-up data may need, and that no backup has.
func (f troubleFinder) findUnsavedSecrets() []finding {
	if len(f.input.Mesh.UnsavedSecrets) == 0 {
		return nil
	}
	return []finding{{
		kind: SecretsUnsaved, names: f.input.Mesh.UnsavedSecrets,
		why: "Apps have backups, but the mesh has none. If the mesh is lost, data that needs a secret cannot be read.",
	}}
}

// findLateBackupMaintenance finds the periodic tasks of backup targets that have failed or are late. Such a task checks the target, or
// backs up the mesh's state to it.
func (f troubleFinder) findLateBackupMaintenance() (out []finding) {
	for _, c := range f.input.Mesh.BackupChores {
		t := finding{kind: TargetCheck, target: c.Target, names: []string{c.Target}, detail: "is late", since: cmp.Or(c.LateSince, f.now)}
		if c.Kind != topology.ChoreCheck {
			t.kind, t.suspects = MeshBackupLate, []resourceRef{{target: c.Target}}
		}
		switch {
		case !c.Trouble():
			continue
		case c.Why != "":
			t.detail, t.why = "has failed", phrase.FormatAsSentence(c.Why)
		case c.Done.IsZero():
			t.why = "It has never succeeded."
		default:
			t.why = "It last succeeded at " + c.Done.UTC().Format(time.DateTime) + " UTC."
		}
		out = append(out, t)
	}
	return out
}

// DataOf returns the data of a copy, or the zero value if it has none.
func DataOf(st topology.AppStatus, id string) topology.CopyData {
	if i := slices.IndexFunc(st.Data, func(d topology.CopyData) bool { return d.Copy == id }); i >= 0 {
		return st.Data[i]
	}
	return topology.CopyData{}
}
