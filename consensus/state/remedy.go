package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

var harms = []topology.Harm{topology.HarmNone, topology.HarmOutage, topology.HarmWrites, topology.HarmData}

// Remedy is a command that the mesh advises, such as one that starts a copy whose data is missing or out of reach.
type Remedy struct {
	If      string // the precondition, such as "host h1 does not come back"; empty: none
	Does    string // what the command does, such as "start from its mirror"
	Command string
	Harm    topology.Harm
	Since   time.Time // for HarmWrites, the time after which writes are lost; zero if unknown
}

// SortRemedies puts the least harmful remedies first, and for equal harm those with the newest data. All advice uses this
// order.
func SortRemedies(list []Remedy) {
	slices.SortStableFunc(list, func(a, b Remedy) int {
		return cmp.Or(slices.Index(harms, a.Harm)-slices.Index(harms, b.Harm), b.Since.Compare(a.Since))
	})
}

// String formats the advice as "to EFFECT: COMMAND". It omits the precondition, which the caller must have printed already.
func (r Remedy) String() string { return "to " + r.DescribeEffect() + ": " + r.Command }

// FullAdviceText returns the precondition, the effect and the command.
func (r Remedy) FullAdviceText() string { return "only if " + r.If + ", " + r.String() }

// DescribeEffect describes the remedy, and the outage or the loss of writes that it causes. The text does not change as time passes.
func (r Remedy) DescribeEffect() string {
	switch {
	case r.Harm == topology.HarmOutage:
		return r.Does + ", with an outage"
	case r.Harm != topology.HarmWrites:
		return r.Does
	case r.Since.IsZero():
		return r.Does + ", without the later writes"
	}
	return r.Does + ", without the writes since " + r.Since.UTC().Format(time.DateTime) + " UTC"
}

// DescribeWithDataAge describes the remedy as DescribeEffect does. If the remedy restores a mirror or backup, it adds how old that is at the
// given time.
func (r Remedy) DescribeWithDataAge(now time.Time) string {
	if r.Since.IsZero() {
		return r.DescribeEffect()
	}
	return r.DescribeEffect() + " (" + Ago(now.Sub(r.Since)) + ")"
}

// Remedies holds the facts that decide how a copy with missing or unreachable data can be started.
type Remedies struct {
	Copy topology.CopyKey
	Host string // where the copy would start
	Home string // the host with the copy's data, if it is down or removed; empty if it answers

	// Project names the Compose project if all its apps should start from their mirrors together, so that their data is
	// consistent.
	Project string

	// Rejoins is true if the copy can start empty and catch up by replication, because enough other members of its cluster
	// are ready.
	Rejoins bool
	// Client is set if the copy only makes dumps of another app's data, and has no data itself.
	Client bool

	Mirror      bool
	MirrorTaken time.Time // time of the mirror's data; zero if unknown
	Backup      bool
	BackupTaken time.Time         // time of the backup's data; zero if unknown
	Kept        topology.KeptData // an unused data directory that the copy could start from; zero if there is none
	// Volume names a volume whose files are missing, and that a user could refill with "ganglion cp". Stranded is true if
	// the copy has to be assigned to another host before files can be put back.
	Volume   string
	Stranded bool
	// Empty lets the copy begin without data, unless HasSavedData is true.
	Empty bool
	// Away names a host that has a mirror or kept data of the copy, and does not answer.
	Away string
}

// HasSavedData reports whether the copy has a mirror, a backup or kept data of its own history, in reach or not.
func (r Remedies) HasSavedData() bool { return r.Mirror || r.Backup || r.hasKeptData() || r.Away != "" }

func (r Remedies) hasKeptData() bool {
	return r.Kept.ID != "" && r.Kept.Relation != topology.RelationUnrelated
}

// Ordered returns the applicable remedies in the order of SortRemedies.
func (r Remedies) Ordered() (list []Remedy) {
	id := r.Copy.String()
	move, precondition := "ganglion move "+id+" "+cmp.Or(r.Host, "HOST"), "you cannot put its files back"
	if r.Home != "" {
		precondition = "host " + r.Home + " does not come back"
	}
	offer := func(applies bool, does, command string, harm topology.Harm, since time.Time) {
		if applies {
			list = append(list, Remedy{If: precondition, Does: does, Command: command, Harm: harm, Since: since})
		}
	}

	// In two cases, starting empty is the only advice. A member of a healthy cluster catches up from the others, which would
	// refuse old data. A backup sidecar has no data of its own, and restoring its dump would overwrite the healthy database
	// that it serves.
	var unknown time.Time
	offer(r.Rejoins, "start empty and get the data from its peers", move+" --empty", topology.HarmNone, unknown)
	offer(r.Client && !r.Rejoins, "start empty, as it has no data of its own", move+" --empty", topology.HarmNone, unknown)
	if len(list) > 0 {
		return list
	}

	kept, fromKept := r.Kept.Written, "start from data that "+r.Kept.Host+" keeps"
	// This data has diverged from the current data. It may lack writes from before its timestamp, so do not promise that
	// only later ones are lost.
	if !r.Kept.Relation.IsLinearHistory() && !kept.IsZero() {
		fromKept += " (" + bytesize.Decimal(r.Kept.Bytes) + ", of a fork that ended " + kept.UTC().Format(time.DateTime) + " UTC)"
		kept = unknown
	}
	offer(r.Mirror && r.Project == "", "start from its mirror", move+" --from-mirror", topology.HarmWrites, r.MirrorTaken)
	offer(r.Mirror && r.Project != "", "and its project start from their mirrors",
		"ganglion move "+r.Project+"/ "+r.Host+" --from-mirror", topology.HarmWrites, r.MirrorTaken)
	offer(r.Backup, "start from its backup", "ganglion backup restore "+id, topology.HarmWrites, r.BackupTaken)
	offer(r.hasKeptData(), fromKept, r.Kept.RestoreCommand(), topology.HarmWrites, kept)
	offer(r.Volume != "", "put files back", "ganglion cp BACKUP/. "+id+":"+r.Volume+", then ganglion restart "+id, topology.HarmData, unknown)
	offer(r.Stranded, "put files back", move+" --restore", topology.HarmData, unknown)
	offer(r.Empty && !r.HasSavedData(), "begin without the data", move+" --empty", topology.HarmData, unknown)

	// Sorting would rank a backup of unknown age below other data. The age is unknown when the copy's host is lost, yet the
	// backup is probably newer than a leftover directory. So skip sorting in that case.
	if !r.Backup || !r.BackupTaken.IsZero() {
		SortRemedies(list)
	}
	return list
}

// String lists the remedies in their order, each after a semicolon.
func (r Remedies) String() (text string) {
	if r.Away != "" && !r.Mirror && !r.Rejoins && !r.Client {
		text = "; host " + r.Away + " has saved data of it, and does not answer"
	}
	for _, remedy := range r.Ordered() {
		text += "; " + remedy.String()
	}
	return text
}
