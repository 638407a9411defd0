package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// BackupOrder tells a host to make the backups of a copy.
type BackupOrder struct {
	Copy      topology.CopyKey `json:"copy"`
	Data      Data             `json:"data"`
	Volumes   []string         `json:"volumes"` // directories of the copy's volumes, from intent.App.VolumeDirs
	Backup    intent.Backup    `json:"backup"`
	Requested uint64           `json:"requested,omitempty"` // identifies the latest backup that a user requested; see Home.Requested
	Rank      int              `json:"rank,omitempty"`      // the app's position in the order in which its set of apps is backed up

	// Port and Series are set for a replicated app (peers = true), whose copies share one database dump. Only the copy that
	// currently gets the connections to Port, such as the primary, makes the dump. Whichever copy that is, the dump is filed
	// under copy 0, with Series as its lineage.
	Port   string           `json:"port,omitempty"`
	Series topology.Lineage `json:"series,omitempty"`
}

// BackupOrder extracts the backup settings from a host's instructions for a mirror.
func (o MirrorOrder) BackupOrder() BackupOrder {
	return BackupOrder{Copy: o.Copy, Data: o.Data, Volumes: o.Volumes, Backup: o.Backup, Requested: o.Requested, Rank: o.Place.Rank}
}

// HomeBackup is the status of the backups that a host makes of one of its own copies.
type HomeBackup struct {
	Copy topology.CopyKey `json:"copy"`
	BackupObs
}

// assignedBackups lists the backups that the host must make of its own copies. Worker hosts make none. They are less trusted,
// and the repository's credentials would let them read every app's backups.
func (h hostAssignmentBuilder) assignedBackups() (list []BackupOrder) {
	host, _ := h.state.Host(h.host)
	for o := range entriesOfAppOrHost(h.state.mirrors.tree, h.host) {
		if !o.Backup.AtHome() || host.Worker {
			continue
		}
		app, _ := h.state.App(o.Copy.App)
		if home, _ := app.DataLocation(o.Copy.N); home.IsOn(host) && app.CopyStoresVolumes(home) {
			order := o.BackupOrder()
			order.Port, order.Series, order.Rank = app.Spec.DumpPort(), h.state.HistoryIDForDumps(app), h.state.placeInBackupSequence(app).Rank
			list = append(list, order)
		}
	}
	return list
}
