package overview

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/statustext"
)

// lateData reports the late mirrors of an app as one trouble, and its late backups as another.
// Each has the cause of its first copy.
func lateData(st topology.AppStatus, now time.Time) (out []Trouble) {
	if t, d, ok := lateTrouble(st, "mirror", func(d topology.CopyData) bool { return d.Mirror != nil && d.Mirror.Late }); ok {
		last := "No other host that answers has a mirror of " + d.Copy + "."
		if m := d.Mirror; !m.Taken.IsZero() {
			last = "The newest mirror of " + d.Copy + " is on " + m.Host + " and was taken " + topology.Ago(now.Sub(m.Taken)) + "."
		}
		t.Why = sentences(sentence(d.Mirror.Why), last)
		t.Advice, t.Command = "Mend the cause; the mirror then catches up by itself. Its state:", command("volume", "list", st.App)
		out = append(out, t)
	}
	if t, d, ok := lateTrouble(st, "backup", func(d topology.CopyData) bool { return d.Backup != nil && d.Backup.Late }); ok {
		last := "No backup of " + d.Copy + " in " + d.Backup.Target + " is known."
		if b := d.Backup; !b.Taken.IsZero() {
			last = "The last backup of " + d.Copy + " in " + b.Target + " was taken " + topology.Ago(now.Sub(b.Taken)) + "."
		}
		t.Why = sentences(sentence(d.Backup.Why), last)
		t.Advice, t.Command = "Mend the cause, and try again:", command("backup", "now", d.Copy)
		out = append(out, t)
	}
	return out
}

// lateTrouble begins the trouble of the copies whose mirror or backup is late, and returns the first.
func lateTrouble(st topology.AppStatus, what string, late func(topology.CopyData) bool) (t Trouble, first topology.CopyData, ok bool) {
	var ids []string
	for _, d := range st.Data {
		if late(d) {
			ids = append(ids, d.Copy)
		}
	}
	n := len(ids)
	if n == 0 {
		return t, first, false
	}
	text := "The " + plural(n, what, what+"s") + " of " + list(ids) + plural(n, " is", " are") + " late."
	return Trouble{Level: Warning, App: st.App, Copy: ids[0], Text: text}, dataOf(st, ids[0]), true
}

// dataOf returns the data of a copy, or the zero value if it has none.
func dataOf(st topology.AppStatus, id string) topology.CopyData {
	if i := slices.IndexFunc(st.Data, func(d topology.CopyData) bool { return d.Copy == id }); i >= 0 {
		return st.Data[i]
	}
	return topology.CopyData{}
}

// recovery returns the advice for a copy that waits for its home, and the command that follows it.
// Both are empty if the copy has neither a mirror nor a backup to start from.
func recovery(st topology.AppStatus, c topology.CopyStatus) (advice, line string) {
	d := dataOf(st, c.ID)
	unless := "If host " + d.Host + " does not come back, start it from "
	if d.Missing {
		unless = "If you cannot put its files back, start it from "
	}
	switch {
	case d.Moving != nil && d.Moving.From != "":
		return "It gets its data on " + d.Moving.To + ". The progress:", command("status", st.App)
	case d.Moving != nil, c.State != topology.CopyLost && c.WaitsFor == "" && c.DataWait == "" && !d.Missing:
	case d.Mirror != nil && !d.Mirror.Taken.IsZero():
		return unless + "its mirror, without the later writes:", fromMirror(c.ID, d.Mirror.Host)
	case d.Backup != nil:
		return unless + "its last backup, without the later writes:", command("backup", "restore", c.ID)
	case d.Kept != nil:
		return unless + "the data that host " + d.Kept.Host + " keeps:", command("volume", "restore", c.ID, d.Kept.ID)
	}
	return "", ""
}

func fromMirror(id, holder string) string { return command("move", id, holder, "--from-mirror") }

// mirrorAndBackup describes the mirror and the backup of a copy. Each is empty unless it is declared.
func mirrorAndBackup(d topology.CopyData, now time.Time) (mirror, backup string) {
	if d.Mirror != nil {
		mirror = statustext.Mirror(*d.Mirror, now)
	}
	if d.Backup != nil {
		backup = statustext.Backup(*d.Backup, now)
	}
	return mirror, backup
}

// dataLines describes the mirror and the backup of one copy, or of the first copies of an app.
func dataLines(apps []topology.AppStatus, target string, now time.Time) (lines []string) {
	app, _, _ := strings.Cut(target, "/")
	for _, st := range apps {
		if st.App == app && st.Group != nil {
			lines = append(lines, statustext.Group(st.Group))
		}
		for i, d := range st.Data {
			if d.Copy != target && (st.App != target || i >= maxListed) {
				continue
			}
			mirror, backup := mirrorAndBackup(d, now)
			if mirror != "" {
				lines = append(lines, d.Copy+": mirror: "+mirror)
			}
			if backup != "" {
				lines = append(lines, d.Copy+": backup: "+backup)
			}
		}
	}
	return lines
}
