package statustext

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Progress formats the progress of a transfer as "DONE of TOTAL", with both as data sizes.
func Progress(done, total int64) string {
	return bytesize.Decimal(done) + " of " + bytesize.Decimal(max(done, total))
}

// Mirror describes the mirror of a copy, as in "on h2, 40 seconds ago".
func Mirror(m topology.MirrorStatus, now time.Time) string {
	text := "none on another host"
	if !m.Taken.IsZero() {
		text = "on " + m.Host + ", " + state.Ago(now.Sub(m.Taken))
	}
	for _, h := range m.Holders {
		if h.Total > 0 {
			text += "; " + h.Host + " has " + Progress(h.Done, h.Total)
		}
	}
	if m.Emptied != "" {
		text += "; it has the last files of the emptied " + textfile.OneLine(string(m.Emptied))
	}
	return text + troubleSuffix(m.Late, m.Why)
}

// Backup describes the last backup of a copy, as in "in offsite, 2 hours ago".
func Backup(b topology.BackupStatus, now time.Time) string {
	text := "none in " + b.Target + " yet"
	if b.Host != "" { // name the host: the target may hold older backups made by a different host
		text = "none by " + b.Host + " in " + b.Target + " yet"
	}
	if !b.Taken.IsZero() {
		text = "in " + b.Target + ", " + state.Ago(now.Sub(b.Taken))
	}

	if b.Running && b.Total > 0 {
		text += "; the next has " + Progress(b.Done, b.Total)
	}
	if b.Database != "" {
		text += "; it may not open, because " + textfile.OneLine(b.Database) + " looks like a database in use"
	}
	if b.Vanished != "" {
		text += "; " + textfile.OneLine(b.Vanished)
	}
	return text + troubleSuffix(b.Late, b.Why)
}

func troubleSuffix(late bool, why string) string {
	switch {
	case late:
		return "; late: " + textfile.OneLine(why)
	case why != "":
		return "; " + textfile.OneLine(why)
	}
	return ""
}

// DescribeProof describes the proofs of a copy's backups, as in "2 days ago, restored in 1m20s".
func DescribeProof(p topology.ProofStatus, now time.Time) string {
	text := "never"
	if !p.Proved.IsZero() {
		text = state.Ago(now.Sub(p.Proved)) + ", restored in " + ProofDuration(p)
	}
	if p.FilesOnly != "" {
		text += ", only the files"
	}
	if p.Skipped != "" {
		text += "; verify.command did not run, because " + textfile.OneLine(p.Skipped)
	}
	if p.Why != "" {
		text += "; failed " + state.Ago(now.Sub(p.Failed)) + ": " + textfile.OneLine(p.Why)
	}
	if p.RunsOn != "" {
		text += "; a proof runs on " + p.RunsOn
	}
	return text
}

// ProofDuration returns how long the last successful proof took, rounded up to seconds.
func ProofDuration(p topology.ProofStatus) string {
	return (time.Duration(p.RestoreMS/1000+1) * time.Second).String()
}
