package topology

import "github.com/ganglion-mesh/ganglion/intent"

// BackupOrder has a host make the backups of a copy.
type BackupOrder struct {
	Copy      CopyKey       `json:"copy"`
	Data      Data          `json:"data"`
	Volumes   []string      `json:"volumes"` // intent.App.VolumeDirs
	Backup    intent.Backup `json:"backup"`
	Requested uint64        `json:"requested,omitempty"` // Home.Requested
}

// BackupOrder returns the part of the order that is about backups.
func (o MirrorOrder) BackupOrder() BackupOrder {
	return BackupOrder{Copy: o.Copy, Data: o.Data, Volumes: o.Volumes, Backup: o.Backup, Requested: o.Requested}
}

// HomeBackup is the state of the backups that a copy's home makes.
type HomeBackup struct {
	Copy CopyKey `json:"copy"`
	BackupObs
}

// backups returns the backups that a host makes of its own copies. A worker makes none, because the
// credentials of a target open the backups of all apps.
func (h hostShare) backups() (list []BackupOrder) {
	host, _ := h.state.Host(h.host)
	for o := range prefixed(h.state.mirrors.tree, h.host) {
		if !o.Backup.AtHome() || host.Worker {
			continue
		}
		app, _ := h.state.App(o.Copy.App)
		if home, _ := app.Home(o.Copy.N); home.IsOn(host) && app.HasFiles(home) {
			list = append(list, o.BackupOrder())
		}
	}
	return list
}
