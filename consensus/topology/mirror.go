package topology

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Holder is a host that keeps a mirror of a copy's data. The first holder of a copy also makes the
// backups of the mirror.
type Holder struct {
	Host string `json:"host"`
	ID   uint64 `json:"id"` // index at which the host became a holder; it names the mirror there
}

// MaxHolders limits the mirror holders of a copy, including those that are being replaced.
const MaxHolders = 2*intent.MaxMirrors + 1

// SetHolders sets the holders of a copy's data. A host that is a holder already keeps its mirror.
type SetHolders struct {
	Copy  CopyKey  `json:"copy"`
	Data  uint64   `json:"data"` // Data.ID for which they were chosen
	Hosts []string `json:"hosts,omitempty"`
}

// RequestBackup asks for a backup of each copy of an app, or of copy N.
type RequestBackup struct {
	App string `json:"app"`
	N   *int   `json:"n,omitempty"`
}

// MirrorOrder describes one mirror to the two hosts involved: the home, which has the copy's data, and the holder,
// which keeps the mirror.
type MirrorOrder struct {
	Copy    CopyKey       `json:"copy"`
	Home    string        `json:"home"`
	Data    Data          `json:"data"`
	Holder  Holder        `json:"holder"`
	Mirror  intent.Mirror `json:"mirror"`
	Volumes []string      `json:"volumes"`           // intent.App.VolumeDirs
	LossAt  int64         `json:"loss_at,omitempty"` // Home.LossAt, for a mirror or a home without a Lineage
	Place   DataPlace     `json:"place,omitzero"`
	// Borrows is set if the copy also mounts volumes from another copy's directory, so that its own directory may be
	// empty.
	Borrows bool `json:"borrows,omitempty"`

	// Backup is set if this holder makes the backups. Requested is Home.Requested.
	Backup    intent.Backup `json:"backup,omitzero"`
	Requested uint64        `json:"requested,omitempty"`
}

// MirrorObs is a mirror as its holder reports it.
type MirrorObs struct {
	Copy CopyKey `json:"copy"`
	ID   uint64  `json:"id"` // Holder.ID
	// Taken is the time up to which the mirror has all writes, in Unix milliseconds by the home's clock. It is 0 until
	// the first sync round completes. Serial is the Checkpoint.Serial of the home at that time; only earlier releases
	// use it.
	Taken   int64  `json:"taken,omitempty"`
	Serial  uint64 `json:"serial,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	PauseMS int64  `json:"pause_ms,omitempty"` // of the last round
	TookMS  int64  `json:"took_ms,omitempty"`
	Done    int64  `json:"done,omitempty"` // bytes of the first round, while it runs
	Total   int64  `json:"total,omitempty"`
	Why     string `json:"why,omitempty"`     // why rounds fail
	Full    bool   `json:"full,omitempty"`    // rounds fail because the holder lacks free space
	Failing int64  `json:"failing,omitempty"` // since when Why is set, in Unix milliseconds

	Lineage Lineage `json:"lineage,omitempty"`
	Emptied DirSet  `json:"emptied,omitempty"` // volumes that are empty at the home, while the mirror keeps their last files
	Served  int64   `json:"served,omitempty"`  // the last CopyRest.Since for which a round has ended
	// LongPauseMS is how long the last sync round had to pause the copy. It is set only while pauses exceed half of
	// max_pause.
	LongPauseMS int64 `json:"long_pause_ms,omitempty"`

	Backup BackupObs `json:"backup,omitzero"`
}

// CopyRest reports that nothing has written to a copy's data for some time. The holders of its mirrors then run a final
// sync round.
type CopyRest struct {
	Copy  CopyKey `json:"copy"`
	Since int64   `json:"since"` // Unix milliseconds by the home's clock
}

// BackupObs is the state of a copy's backups, as the host that makes them reports it.
type BackupObs struct {
	Snapshot string `json:"snapshot,omitempty"` // restic's id of the last one
	Taken    int64  `json:"taken,omitempty"`    // the time of its content, as MirrorObs.Taken
	Served   uint64 `json:"served,omitempty"`   // the last BackupOrder.Requested whose attempt has ended
	Running  bool   `json:"running,omitempty"`
	Done     int64  `json:"done,omitempty"` // bytes, while one runs
	Total    int64  `json:"total,omitempty"`
	Why      string `json:"why,omitempty"`     // why the last attempt failed
	Failing  int64  `json:"failing,omitempty"` // as in MirrorObs
	// Database names a file that looks like a database file, if the last backup read files that were in use.
	Database string `json:"database,omitempty"`
	// Vanished describes the files that were removed or renamed during the last backup, and are missing from it.
	Vanished string `json:"vanished,omitempty"`
}

// mirrorOrders returns an order for each mirror of each copy of the app. A backup that runs on the home gets an order
// without a holder.
func (a App) mirrorOrders() (list []MirrorOrder) {
	mirror, mirrored := a.Spec.Mirror()
	backup, saved := a.Spec.Backup()
	if !mirrored && !saved {
		return nil
	}

	volumes := a.Spec.VolumeDirs()
	for _, h := range a.Homes {
		key := CopyKey{a.Spec.Name, h.N}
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

// mirrorIndex indexes the mirror and backup orders by host. It is derived from the apps and is not stored.
type mirrorIndex struct {
	tree radix.Tree[*MirrorOrder]
}

// indexKeys returns the two keys under which a mirrorIndex lists a mirror: by the host that runs the copy, and by the host
// that holds the mirror.
func (o MirrorOrder) indexKeys() [2][]byte {
	return [2][]byte{append(hostKey(o.Home, o.Copy), o.Holder.Host...), append(hostKey(cmp.Or(o.Holder.Host, o.Home), o.Copy), o.Holder.Host...)}
}

func (x *mirrorIndex) replace(old, now []MirrorOrder) {
	for _, o := range old {
		for _, key := range o.indexKeys() {
			x.tree = x.tree.Delete(key)
		}
	}
	for _, o := range now {
		for _, key := range o.indexKeys() {
			x.tree = x.tree.Insert(key, &o)
		}
	}
}

// ordersOf returns the mirrors that a host has to send or to hold.
func (x mirrorIndex) ordersOf(host string) (list []MirrorOrder) {
	for o := range entriesOfAppOrHost(x.tree, host) {
		list = append(list, *o)
	}
	return list
}

// BacksUp reports whether backups are made of the copy with home h. Shared volumes, and the single dump of an app with
// peers, are backed up only as copy 0.
func (a App) BacksUp(h Home) bool {
	_, saved := a.Spec.Backup()
	return saved && a.HasFiles(h) && (h.N == 0 || a.Spec.DumpPort() == "")
}

// HasFiles reports whether a copy has a volume in its own directory.
func (a App) HasFiles(h Home) bool {
	return h.N == 0 || slices.ContainsFunc(a.Spec.OwnVolumes(), func(name string) bool { return !a.Spec.Volumes[name].Shared })
}

// mirrorOrders returns the host's mirror orders, and fills in the fields that levels after 7 added. The index omits those
// fields, because voters of all releases must mark the same hosts as changed.
func (h assignmentSelector) mirrorOrders() []MirrorOrder {
	list := slices.DeleteFunc(h.state.mirrors.ordersOf(h.host), func(o MirrorOrder) bool { return o.Holder == Holder{} })
	if len(list) == 0 {
		return nil
	}

	for i, o := range list {
		app, _ := h.state.App(o.Copy.App)
		home, _ := app.Home(o.Copy.N)
		list[i].LossAt, list[i].Place = home.LossAt, h.state.dataSaveOrderOf(app)
		for _, v := range app.Spec.Volumes { // order does not matter
			list[i].Borrows = list[i].Borrows || v.From != "" || v.Shared && home.N > 0
		}
		if !app.BacksUp(home) {
			list[i].Backup, list[i].Requested = intent.Backup{}, 0
		}
	}
	return list
}

// updateMirrorIndex updates the mirror index after a change of an app. If the app's orders differ, it marks the
// assignments of their hosts as changed.
func (t *txn) updateMirrorIndex(before *State, name string) {
	was, _ := before.App(name)
	is, _ := t.state.App(name)
	old, now := was.mirrorOrders(), is.mirrorOrders()
	if len(old)+len(now) == 0 || sameEncoding(old, now) {
		return
	}
	t.state.mirrors.replace(old, now)
	for _, o := range slices.Concat(old, now) {
		t.changedHosts[o.Home], t.changedHosts[o.Holder.Host] = true, true
	}
}

func (ed *homeEditor) setHolders(c SetHolders) *Rejected {
	e, ok := ed.state.apps.Get([]byte(c.Copy.App))
	if !ok {
		return unknownApp("mirror", c.Copy.App)
	}
	h, ok := e.Home(c.Copy.N)
	if !ok || h.Data.ID != c.Data {
		return reject(RejectConflict, "mirror copy %s: its data has moved; decide again", c.Copy)
	}
	if len(c.Hosts) > MaxHolders {
		return reject(RejectInvalid, "mirror copy %s: %d holders, the limit is %d", c.Copy, len(c.Hosts), MaxHolders)
	}

	var holders []Holder
	for i, host := range c.Hosts {
		if _, ok := ed.state.Host(host); !ok || slices.Contains(c.Hosts[:i], host) {
			return reject(RejectConflict, "mirror copy %s: host %q is not in the mesh, or is named twice", c.Copy, Clip(host))
		}
		holder, ok := h.Holder(host)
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

// Holder returns the copy's mirror holder on the given host, if there is one.
func (h Home) Holder(host string) (Holder, bool) {
	i := slices.IndexFunc(h.Holders, func(x Holder) bool { return x.Host == host })
	if i < 0 {
		return Holder{}, false
	}
	return h.Holders[i], true
}

// holdersExcept returns the holders of h without the one on the given host.
func (h Home) holdersExcept(host string) (list []Holder) {
	for _, x := range h.Holders {
		if x.Host != host {
			list = append(list, x)
		}
	}
	return list
}

// withoutHolders returns homes without their holders.
func withoutHolders(homes []Home) []Home {
	homes = slices.Clone(homes)
	for i := range homes {
		homes[i].Holders = nil
	}
	return homes
}

// forgetHolder drops a removed host from the holders of all copies.
func (ed *homeEditor) forgetHolder(host string) {
	for _, o := range ed.state.mirrors.ordersOf(host) {
		e, _ := ed.state.apps.Get([]byte(o.Copy.App))
		if h, ok := e.Home(o.Copy.N); ok && o.Holder.Host == host {
			h.Holders = h.holdersExcept(host)
			ed.setHomes(e, e.withHome(h))
		}
	}
}

func (ed *homeEditor) requestBackup(c RequestBackup) *Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("back up", c.App)
	}
	if _, ok := e.Spec.Backup(); !ok {
		return reject(RejectInvalid, "back up app %s: it declares no backup; add backup { to = \"TARGET\" } to a volume", c.App)
	}

	homes, found := slices.Clone(e.Homes), false
	for i, h := range homes {
		if c.N == nil || *c.N == h.N || e.Spec.DumpPort() != "" {
			homes[i].Requested, found = ed.tx.index, true
		}
	}
	if !found {
		return reject(RejectUnknown, "back up app %s: no such copy has data yet (ganglion volume list)", c.App)
	}
	ed.setHomes(e, homes)
	return nil
}
