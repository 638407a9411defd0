package state

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Holder is a host that keeps a mirror of a copy's data. The first holder of a copy also makes the
// backups of the mirror.
type Holder struct {
	Host string `json:"host"`
	ID   uint64 `json:"id"` // log index at which the host was chosen; identifies the mirror on that host
}

// MaxHolders limits how many hosts may keep a mirror of one copy's data, including hosts that are being replaced.
const MaxHolders = 2*intent.MaxMirrors + 1

// SetMirrorHosts sets which hosts keep a mirror of a copy's data. A listed host that already has a mirror keeps it.
type SetMirrorHosts struct {
	Copy  topology.CopyKey `json:"copy"`
	Data  uint64           `json:"data"` // the copy's expected Data.ID; the command is rejected if the data has moved since
	Hosts []string         `json:"hosts,omitempty"`
}

// RequestBackup asks for a backup of each copy of an app, or of copy N.
type RequestBackup struct {
	App string `json:"app"`
	N   *int   `json:"n,omitempty"`
}

// MirrorOrder describes one mirror to the two hosts involved: the home, which has the copy's data, and the holder,
// which keeps the mirror.
type MirrorOrder struct {
	Copy    topology.CopyKey `json:"copy"`
	Home    string           `json:"home"`
	Data    Data             `json:"data"`
	Holder  Holder           `json:"holder"`
	Mirror  intent.Mirror    `json:"mirror"`
	Volumes []string         `json:"volumes"` // directories of the copy's volumes, from intent.App.VolumeDirs
	// LossAt is when the copy last lost data. It helps to judge a mirror from an older release, which recorded no lineage.
	LossAt int64     `json:"loss_at,omitempty"`
	Place  DataPlace `json:"place,omitzero"`
	// Borrows is true if the copy mounts volumes that another copy owns. In that case it is normal for its own directory to
	// be empty.
	Borrows bool `json:"borrows,omitempty"`

	// Backup is set if the mirror's host also makes the backups. Requested is the log index of the latest request for a
	// backup.
	Backup    intent.Backup `json:"backup,omitzero"`
	Requested uint64        `json:"requested,omitempty"`
}

// MirrorObs is the state of a mirror, as the host that keeps it reports it.
type MirrorObs struct {
	Copy topology.CopyKey `json:"copy"`
	ID   uint64           `json:"id"` // identifies the mirror; equals Holder.ID
	// Taken is the time up to which the mirror has all writes, in Unix milliseconds by the clock of the copy's host. It is 0
	// until the first sync round completes. Serial is the copy's Checkpoint.Serial at that time; only earlier releases use
	// it.
	Taken   int64  `json:"taken,omitempty"`
	Serial  uint64 `json:"serial,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	PauseMS int64  `json:"pause_ms,omitempty"` // how long the last sync round paused the copy
	TookMS  int64  `json:"took_ms,omitempty"`
	Done    int64  `json:"done,omitempty"` // bytes copied so far, while the first sync round runs
	Total   int64  `json:"total,omitempty"`
	Why     string `json:"why,omitempty"`     // why syncing the mirror fails
	Full    bool   `json:"full,omitempty"`    // whether syncing fails because the mirror's host lacks free space
	Failing int64  `json:"failing,omitempty"` // when syncing began to fail, in Unix milliseconds

	Lineage topology.Lineage `json:"lineage,omitempty"`
	Emptied topology.DirSet  `json:"emptied,omitempty"` // volumes that are now empty on the copy's host; the mirror keeps their last files
	// Served confirms the extra round that is made when a copy stops writing. Once that round has ended, it holds
	// the time at which the copy went idle (CopyRest.Since).
	Served int64 `json:"served,omitempty"`
	// LongPauseMS is how long the last sync round had to pause the copy. It is set only while pauses exceed half of
	// max_pause.
	LongPauseMS int64 `json:"long_pause_ms,omitempty"`
	// Apart is why the joint rounds with the other mirrors of its project keep failing. The mirror then has rounds of its own.
	Apart string `json:"apart,omitempty"`

	Backup BackupObs `json:"backup,omitzero"`
}

// CopyRest reports that nothing has written to a copy's data for some time. The holders of its mirrors then run a final
// sync round.
type CopyRest struct {
	Copy  topology.CopyKey `json:"copy"`
	Since int64            `json:"since"` // start of the idle period, in Unix milliseconds by the clock of the copy's host
}

// BackupObs is the state of a copy's backups, as the host that makes them reports it.
type BackupObs struct {
	Snapshot string `json:"snapshot,omitempty"` // restic's id of the last backup
	Taken    int64  `json:"taken,omitempty"`    // time of the data in the last backup, in Unix milliseconds
	Served   uint64 `json:"served,omitempty"`   // the latest on-demand backup that has finished or failed, as its request's log index
	Running  bool   `json:"running,omitempty"`
	Done     int64  `json:"done,omitempty"` // bytes processed so far by the running backup
	Total    int64  `json:"total,omitempty"`
	Why      string `json:"why,omitempty"`     // why the last attempt failed
	Failing  int64  `json:"failing,omitempty"` // when backups began to fail, in Unix milliseconds
	// Database warns that the last backup may be inconsistent. It is the name of a file that looks like a database, and that
	// was copied while the app was running.
	Database string `json:"database,omitempty"`
	// Vanished describes the files that were removed or renamed during the last backup, and are missing from it.
	Vanished string `json:"vanished,omitempty"`
}

// mirrorAssignments lists the mirroring work that the app needs, with one entry for each mirror of each copy. A backup that is
// made directly on the copy's host also gets an entry, which names no holder.
func (a App) mirrorAssignments() (list []MirrorOrder) {
	mirror, mirrored := a.Spec.Mirror()
	backup, saved := a.Spec.Backup()
	if !mirrored && !saved {
		return nil
	}

	volumes := spec.VolumeDirs(a.Spec)
	for _, h := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: h.N}
		if backup.AtHome() {
			list = append(list, MirrorOrder{Copy: key, Home: h.Host, Data: h.Data, Volumes: volumes, Backup: backup, Requested: h.Requested})
		}
		for i := 0; mirrored && i < len(h.Holders); i++ {
			o := MirrorOrder{Copy: key, Home: h.Host, Data: h.Data, Holder: h.Holders[i], Mirror: mirror, Volumes: volumes}
			if saved && i == 0 && !backup.AtHome() {
				o.Backup, o.Requested = backup, h.Requested
			}
			list = append(list, o)
		}
	}
	return list
}

// mirrorIndex looks up, by host name, the mirrors and backups that a host takes part in. It is derived from the apps and is
// not stored.
type mirrorIndex struct {
	tree radix.Tree[*MirrorOrder]
}

// indexKeys returns the two keys under which a mirrorIndex lists a mirror: by the host that runs the copy, and by the host
// that holds the mirror.
func (o MirrorOrder) indexKeys() [2][]byte {
	return [2][]byte{append(hostKey(o.Home, o.Copy), o.Holder.Host...), append(hostKey(cmp.Or(o.Holder.Host, o.Home), o.Copy), o.Holder.Host...)}
}

func (i *mirrorIndex) replaceEntries(old, current []MirrorOrder) {
	for _, o := range old {
		for _, key := range o.indexKeys() {
			i.tree = i.tree.Delete(key)
		}
	}
	for _, o := range current {
		for _, key := range o.indexKeys() {
			i.tree = i.tree.Insert(key, &o)
		}
	}
}

// mirrorsInvolving returns the mirrors that a host has to send or to hold.
func (i mirrorIndex) mirrorsInvolving(host string) (list []MirrorOrder) {
	for o := range entriesOfAppOrHost(i.tree, host) {
		list = append(list, *o)
	}
	return list
}

// CopyHasOwnBackups reports whether the given copy gets backups of its own. Data that all copies have in common is backed up only
// once, under copy 0. That applies to shared volumes, and to the dump of a replicated database.
func (a App) CopyHasOwnBackups(location Home) bool {
	_, saved := a.Spec.Backup()
	return saved && a.CopyStoresVolumes(location) && (location.N == 0 || a.Spec.DumpPort() == "")
}

// CopyStoresVolumes reports whether the given copy stores any volume itself. Shared volumes are stored by copy 0, so the other copies
// have files only if the app also has an unshared volume.
func (a App) CopyStoresVolumes(location Home) bool {
	return location.N == 0 || slices.ContainsFunc(a.Spec.OwnVolumes(), func(name string) bool { return !a.Spec.Volumes[name].Shared })
}

// assignedMirrors lists the mirrors that the host must send or keep. Fields newer than mesh level 7 are filled in here, and
// must stay out of mirrorIndex. A change in that index bumps the version of a host's assignments, so old and new voters
// would compute different states.
func (h hostAssignmentBuilder) assignedMirrors() []MirrorOrder {
	list := slices.DeleteFunc(h.state.mirrors.mirrorsInvolving(h.host), func(o MirrorOrder) bool { return o.Holder == Holder{} })
	if len(list) == 0 {
		return nil
	}

	for i, o := range list {
		app, _ := h.state.App(o.Copy.App)
		home, _ := app.DataLocation(o.Copy.N)
		list[i].LossAt, list[i].Place = home.LossAt, h.state.placeInBackupSequence(app)
		for _, v := range app.Spec.Volumes { // order does not matter
			list[i].Borrows = list[i].Borrows || v.From != "" || v.Shared && home.N > 0
		}
		if !app.CopyHasOwnBackups(home) {
			list[i].Backup, list[i].Requested = intent.Backup{}, 0
		}
	}
	return list
}

// updateMirrorIndex reindexes an app's mirrors and backups if the transaction has changed them. All hosts involved, before
// or after the change, then get new assignments.
func (t *txn) updateMirrorIndex(before *State, name string) {
	oldApp, _ := before.App(name)
	newApp, _ := t.state.App(name)
	old, current := oldApp.mirrorAssignments(), newApp.mirrorAssignments()
	if len(old)+len(current) == 0 || sameEncoding(old, current) {
		return
	}
	t.state.mirrors.replaceEntries(old, current)
	for _, o := range slices.Concat(old, current) {
		t.changedHosts[o.Home], t.changedHosts[o.Holder.Host] = true, true
	}
}

func (ed *homeEditor) setHolders(c SetMirrorHosts) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.Copy.App))
	if !ok {
		return unknownApp("mirror", c.Copy.App)
	}
	h, ok := e.DataLocation(c.Copy.N)
	if !ok || h.Data.ID != c.Data {
		return reject(topology.RejectConflict, "mirror copy %s: its data has moved; decide again", c.Copy)
	}
	if len(c.Hosts) > MaxHolders {
		return reject(topology.RejectInvalid, "mirror copy %s: %d holders, the limit is %d", c.Copy, len(c.Hosts), MaxHolders)
	}

	var holders []Holder
	for i, host := range c.Hosts {
		if _, ok := ed.state.Host(host); !ok || slices.Contains(c.Hosts[:i], host) {
			return reject(topology.RejectConflict, "mirror copy %s: host %q is not in the mesh, or is named twice", c.Copy, Clip(host))
		}
		holder, ok := h.MirrorOnHost(host)
		if !ok {
			holder = Holder{Host: host, ID: ed.tx.index}
		}
		holders = append(holders, holder)
	}

	if !slices.Equal(holders, h.Holders) {
		h.Holders = holders
		ed.setHomes(e, e.withHome(h))
	}
	return nil
}

// MirrorOnHost returns the copy's mirror holder on the given host, if there is one.
func (h Home) MirrorOnHost(host string) (Holder, bool) {
	i := slices.IndexFunc(h.Holders, func(x Holder) bool { return x.Host == host })
	if i < 0 {
		return Holder{}, false
	}
	return h.Holders[i], true
}

// holdersExcept returns the hosts that keep a mirror of the copy, except the given host.
func (h Home) holdersExcept(host string) (list []Holder) {
	for _, x := range h.Holders {
		if x.Host != host {
			list = append(list, x)
		}
	}
	return list
}

// withoutHolders returns a copy of homes in which each list of holders is cleared.
func withoutHolders(homes []Home) []Home {
	homes = slices.Clone(homes)
	for i := range homes {
		homes[i].Holders = nil
	}
	return homes
}

// forgetHolder drops a removed host from every copy's list of holders.
func (ed *homeEditor) forgetHolder(host string) {
	for _, o := range ed.state.mirrors.mirrorsInvolving(host) {
		e, _ := ed.state.apps.Get([]byte(o.Copy.App))
		if h, ok := e.DataLocation(o.Copy.N); ok && o.Holder.Host == host {
			h.Holders = h.holdersExcept(host)
			ed.setHomes(e, e.withHome(h))
		}
	}
}

func (ed *homeEditor) requestBackup(c RequestBackup) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("back up", c.App)
	}
	if _, ok := e.Spec.Backup(); !ok {
		return reject(topology.RejectInvalid, "back up app %s: it declares no backup; add backup { to = \"TARGET\" } to a volume", c.App)
	}

	homes, found := slices.Clone(e.Homes), false
	for i, h := range homes {
		if c.N == nil || *c.N == h.N || e.Spec.DumpPort() != "" {
			homes[i].Requested, found = ed.tx.index, true
		}
	}
	if !found {
		return reject(topology.RejectUnknown, "back up app %s: no such copy has data yet (ganglion volume list)", c.App)
	}
	ed.setHomes(e, homes)
	return nil
}
