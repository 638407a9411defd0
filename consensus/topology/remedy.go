package topology

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// Harm is the worst consequence of an advised command.
type Harm string

// The values of Harm, from the mildest to the worst.
const (
	HarmNone   Harm = ""
	HarmOutage Harm = "outage" // the app does not serve for a while
	HarmWrites Harm = "writes" // the app loses the writes made after Remedy.Since
	HarmData   Harm = "data"   // the copy lacks all its data
)

// RemedyAction is what a Remedy does with its copy.
type RemedyAction string

// The values of RemedyAction.
const (
	RemedyMove       RemedyAction = "move"        // move it to Host with its data
	RemedyUndrain    RemedyAction = "undrain"     // undrain Host, because only a drained host could take the copy
	RemedyRejoin     RemedyAction = "rejoin"      // start it empty on Host; its peers have the data
	RemedyStateless  RemedyAction = "stateless"   // start it empty on Host; it only makes dumps of another app
	RemedyMirror     RemedyAction = "mirror"      // start it on Host from its newest mirror
	RemedyBackup     RemedyAction = "backup"      // start it from its last backup
	RemedyKept       RemedyAction = "kept"        // start it from Kept
	RemedyFiles      RemedyAction = "files"       // put the files of Volume back, and restart it
	RemedyAwaitFiles RemedyAction = "await-files" // let it wait on Host until its files are put back
	RemedyEmpty      RemedyAction = "empty"       // start it on Host without its data
)

// Remedy is one way to start a copy. The leader gives only remedies that it would accept now.
type Remedy struct {
	Action RemedyAction `json:"action"`
	Copy   CopyKey      `json:"copy"`
	// Host takes the copy. It is empty if the command needs no host.
	Host string `json:"host,omitempty"`
	// Project is set if all mirrored copies of the copy's project start together, so that their data is of one instant.
	Project string    `json:"project,omitempty"`
	Volume  string    `json:"volume,omitempty"`
	Kept    *KeptData `json:"kept,omitempty"`
	// Since is the time after which writes are lost. It is zero if that is unknown, or if the harm is not HarmWrites.
	Since time.Time `json:"since,omitzero"`
}

// Harm returns the worst consequence of the remedy, provided that the copy's present data is gone for good.
func (r Remedy) Harm() Harm {
	switch r.Action {
	case RemedyMirror, RemedyBackup, RemedyKept:
		return HarmWrites
	case RemedyFiles, RemedyAwaitFiles, RemedyEmpty:
		return HarmData
	}
	return HarmNone
}

// Command returns the command line that carries the remedy out. For an action of a later release, it shows the app's status.
func (r Remedy) Command() string {
	id := r.Copy.String()
	switch r.Action {
	case RemedyMove:
		return phrase.FormatCommand("move", id, r.Host)
	case RemedyUndrain:
		return phrase.FormatCommand("undrain", r.Host)
	case RemedyRejoin, RemedyStateless, RemedyEmpty:
		return phrase.FormatCommand("move", id, r.Host, "--empty")
	case RemedyMirror:
		if r.Project != "" {
			id = r.Project + "/"
		}
		return phrase.FormatCommand("move", id, r.Host, "--from-mirror")
	case RemedyBackup:
		if r.Host != "" {
			return phrase.FormatCommand("backup", "restore", id, "--host", r.Host)
		}
		return phrase.FormatCommand("backup", "restore", id)
	case RemedyKept:
		return r.Kept.RestoreCommand()
	case RemedyFiles:
		return phrase.FormatCommand("cp", "BACKUP/.", id+":"+r.Volume) + ", then " + phrase.FormatCommand("restart", id)
	case RemedyAwaitFiles:
		return phrase.FormatCommand("move", id, r.Host, "--restore")
	}
	return phrase.FormatCommand("status", r.Copy.App)
}

// Effect says what the remedy does and which writes it loses, in words that follow "to". The text does not change as time
// passes.
func (r Remedy) Effect() string {
	switch {
	case r.Harm() != HarmWrites:
		return r.describeAction()
	case r.Since.IsZero():
		return r.describeAction() + ", without the later writes"
	}
	return r.describeAction() + ", without the writes since " + r.Since.UTC().Format(time.DateTime) + " UTC"
}

func (r Remedy) describeAction() string {
	switch r.Action {
	case RemedyMove:
		return "move it to a host that takes it"
	case RemedyUndrain:
		return "let host " + r.Host + " take it"
	case RemedyRejoin:
		return "start empty and get the data from its peers"
	case RemedyStateless:
		return "start empty, as it has no data of its own"
	case RemedyMirror:
		if r.Project != "" {
			return "start with its project from their mirrors"
		}
		return "start from its mirror"
	case RemedyBackup:
		return "start from its backup"
	case RemedyKept:
		text := "start from data that " + r.Kept.Host + " keeps"
		if k := r.Kept; !k.Relation.IsLinearHistory() && !k.Written.IsZero() {
			text += " (" + bytesize.Decimal(k.Bytes) + ", of a fork that ended " + k.Written.UTC().Format(time.DateTime) + " UTC)"
		}
		return text
	case RemedyFiles, RemedyAwaitFiles:
		return "put files back"
	case RemedyEmpty:
		return "begin without the data"
	}
	return "see the ways to start"
}

// String formats the remedy as "to EFFECT: COMMAND".
func (r Remedy) String() string { return "to " + r.Effect() + ": " + r.Command() }

// WhyDataMissing begins the reason of a copy that does not start because its host has lost one of its volumes.
const WhyDataMissing = "its data is missing: "

// Recovery holds the ways to start a copy whose data is missing or out of reach.
type Recovery struct {
	// Remedies has the least harmful remedy first, and for equal harm the one with the newest data. A remedy may be for
	// another copy of the same group, which has to start first.
	Remedies []Remedy `json:"remedies,omitempty"`
	// NoHost is set if there is a way to start the copy, but no host that takes it. It gives the reasons of the hosts.
	NoHost string `json:"no_host,omitempty"`
	// SavedOn names a host that has a mirror or kept data of the copy, and does not answer. It is empty while another
	// mirror is in reach.
	SavedOn string `json:"saved_on,omitempty"`
}

// String lists the obstacles and the remedies, each after a semicolon, to end a message.
func (r Recovery) String() (text string) {
	if r.SavedOn != "" {
		text = "; host " + r.SavedOn + " has saved data of it, and does not answer"
	}
	if r.NoHost != "" {
		text += "; no host can take it: " + r.NoHost
	}
	for _, remedy := range r.Remedies {
		text += "; " + remedy.String()
	}
	return text
}
