package topology

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// Holder is a host that keeps a mirror of a copy's data. The first holder of a copy also makes the
// backups of the mirror.
type Holder struct {
	Host string `json:"host"`
	ID   uint64 `json:"id"` // index at which the host became a holder; it names the mirror there
}

// MaxHolders bounds the holders of a copy, with those that are being replaced.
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

// MirrorOrder is one mirror as its home and its holder receive it.
type MirrorOrder struct {
	Copy    CopyKey       `json:"copy"`
	Home    string        `json:"home"`
	Data    Data          `json:"data"`
	Holder  Holder        `json:"holder"`
	Mirror  intent.Mirror `json:"mirror"`
	Volumes []string      `json:"volumes"`           // intent.App.VolumeDirs
	LossAt  int64         `json:"loss_at,omitempty"` // Home.LossAt, for a mirror or a home without a Lineage
	// Borrows is set if the copy also has files in another copy's directory, so that its own may be empty.
	Borrows bool `json:"borrows,omitempty"`

	// Backup is set if this holder makes the backups. Requested is Home.Requested.
	Backup    intent.Backup `json:"backup,omitzero"`
	Requested uint64        `json:"requested,omitempty"`
}

// MirrorObs is a mirror as its holder reports it.
type MirrorObs struct {
	Copy CopyKey `json:"copy"`
	ID   uint64  `json:"id"` // Holder.ID
	// Taken is the time up to which the mirror has all writes, in Unix milliseconds by the home's
	// clock; 0: no round is complete. Serial is that of the home's checkpoint then, for earlier releases.
	Taken   int64  `json:"taken,omitempty"`
	Serial  uint64 `json:"serial,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	PauseMS int64  `json:"pause_ms,omitempty"` // of the last round
	TookMS  int64  `json:"took_ms,omitempty"`
	Done    int64  `json:"done,omitempty"` // bytes of the first round, while it runs
	Total   int64  `json:"total,omitempty"`
	Why     string `json:"why,omitempty"`     // why rounds fail
	Full    bool   `json:"full,omitempty"`    // they fail because the holder lacks room
	Failing int64  `json:"failing,omitempty"` // since when Why is set, in Unix milliseconds

	Lineage Lineage `json:"lineage,omitempty"`
	Emptied DirSet  `json:"emptied,omitempty"` // volumes that are empty at the home, and have their last files here
	Served  int64   `json:"served,omitempty"`  // the last CopyRest.Since for which a round has ended
	// LongPauseMS is the last pause that a round has needed, while those are above half of max_pause.
	LongPauseMS int64 `json:"long_pause_ms,omitempty"`

	Backup BackupObs `json:"backup,omitzero"`
}

// CopyRest says that nothing has written to the data of a copy for some time. Its holders then fetch a last round.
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
	// Database is a file that looks like that of a database, if the last backup was of files in use.
	Database string `json:"database,omitempty"`
}

// mirrorOrders returns the orders of all mirrors of an app. A backup at the home has one without a holder.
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

// mirrorIndex finds the orders of a host's mirrors and backups. It follows from the apps, and is not stored.
type mirrorIndex struct {
	tree radix.Tree[*MirrorOrder]
}

// keys returns the keys of an order: one for its home, and one for its holder.
func (o MirrorOrder) keys() [2][]byte {
	return [2][]byte{append(hostKey(o.Home, o.Copy), o.Holder.Host...), append(hostKey(cmp.Or(o.Holder.Host, o.Home), o.Copy), o.Holder.Host...)}
}

func (x *mirrorIndex) replace(old, now []MirrorOrder) {
	for _, o := range old {
		for _, key := range o.keys() {
			x.tree = x.tree.Delete(key)
		}
	}
	for _, o := range now {
		for _, key := range o.keys() {
			x.tree = x.tree.Insert(key, &o)
		}
	}
}

// of returns the orders that name a host.
func (x mirrorIndex) of(host string) (list []MirrorOrder) {
	for o := range prefixed(x.tree, host) {
		list = append(list, *o)
	}
	return list
}

// BacksUp reports whether a copy has backups. The files of a shared volume are those of copy 0.
func (a App) BacksUp(h Home) bool {
	_, saved := a.Spec.Backup()
	return saved && a.HasFiles(h)
}

// HasFiles reports whether a copy has a volume in its own directory.
func (a App) HasFiles(h Home) bool {
	return h.N == 0 || slices.ContainsFunc(a.Spec.OwnVolumes(), func(name string) bool { return !a.Spec.Volumes[name].Shared })
}

// mirrors returns the orders of a host. The index has them as level 7 makes them, because all voters
// must mark the same hosts.
func (h hostShare) mirrors() []MirrorOrder {
	list := slices.DeleteFunc(h.state.mirrors.of(h.host), func(o MirrorOrder) bool { return o.Holder == Holder{} })
	if len(list) == 0 {
		return nil
	}
	for i, o := range list {
		app, _ := h.state.App(o.Copy.App)
		home, _ := app.Home(o.Copy.N)
		list[i].LossAt = home.LossAt
		for _, v := range app.Spec.Volumes { // order does not matter
			list[i].Borrows = list[i].Borrows || v.From != "" || v.Shared && home.N > 0
		}
		if !app.BacksUp(home) {
			list[i].Backup, list[i].Requested = intent.Backup{}, 0
		}
	}
	return list
}

// followMirrors updates the index after a change of an app, and marks the hosts whose orders differ.
func (t *txn) followMirrors(before *State, name string) {
	was, _ := before.App(name)
	is, _ := t.state.App(name)
	old, now := was.mirrorOrders(), is.mirrorOrders()
	if len(old)+len(now) == 0 || sameStored(old, now) {
		return
	}
	t.state.mirrors.replace(old, now)
	for _, o := range slices.Concat(old, now) {
		t.touched[o.Home], t.touched[o.Holder.Host] = true, true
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
		ed.set(e, e.withHome(h))
	}
	return nil
}

// Holder returns the holder on a host.
func (h Home) Holder(host string) (Holder, bool) {
	i := slices.IndexFunc(h.Holders, func(x Holder) bool { return x.Host == host })
	if i < 0 {
		return Holder{}, false
	}
	return h.Holders[i], true
}

// holdersBut returns the holders of h that are not on a host.
func (h Home) holdersBut(host string) (list []Holder) {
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
	for _, o := range ed.state.mirrors.of(host) {
		e, _ := ed.state.apps.Get([]byte(o.Copy.App))
		if h, ok := e.Home(o.Copy.N); ok && o.Holder.Host == host {
			h.Holders = h.holdersBut(host)
			ed.set(e, e.withHome(h))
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
		if c.N == nil || *c.N == h.N {
			homes[i].Requested, found = ed.tx.index, true
		}
	}
	if !found {
		return reject(RejectUnknown, "back up app %s: no such copy has data yet (ganglion volume list)", c.App)
	}
	ed.set(e, homes)
	return nil
}
