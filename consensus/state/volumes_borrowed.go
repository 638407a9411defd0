package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Borrowed describes a volume that a copy mounts but another copy owns. The owner is always copy 0 of some app. There are
// two cases: the volume's "from" setting names another app, or the copies of one app share the volume.
type Borrowed struct {
	Volume string           `json:"volume"`           // the volume's key in Assignment.Spec.Volumes, which has its mount options
	Lender topology.CopyKey `json:"lender"`           // the copy that owns the volume; it need not be running, as with a finished job
	Dir    string           `json:"dir"`              // the volume's directory, relative to the directory of the copy that owns it
	Source string           `json:"source,omitempty"` // Source, Owner and Mode are as declared by the app that owns the volume
	Owner  string           `json:"owner,omitempty"`
	Mode   string           `json:"mode,omitempty"`
	// The next three fields let the host find and verify the data of the volume's owner. They are documented in Assignment.
	// Data.ID is 0 if that data is not on this host, and the copy that mounts it must then not start.
	Created    uint64     `json:"created,omitempty"`
	Data       Data       `json:"data,omitzero"`
	Checkpoint Checkpoint `json:"checkpoint,omitzero"`
	Volumes    []string   `json:"volumes,omitempty"` // directories of all volumes of the owning copy
}

// volumesOwnedByOtherCopies returns the volumes that a copy mounts but another copy owns, sorted by name.
func (s *State) volumesOwnedByOtherCopies(assignment Assignment) (list []Borrowed) {
	if !assignment.Spec.Grouped() {
		return nil
	}
	host, _ := s.Host(assignment.Placement.Host)
	borrower, _ := s.App(assignment.Placement.App)

	for _, name := range slices.Sorted(maps.Keys(assignment.Spec.Volumes)) {
		v := assignment.Spec.Volumes[name]
		app, volume, ok := v.Lender(name)
		if v.Shared && assignment.Placement.N > 0 && v.Path != "" {
			app, volume, ok = assignment.Placement.App, name, true
		}
		if !ok {
			continue
		}

		lender, _ := s.App(app)
		declared := lender.Spec
		if app == assignment.Placement.App {
			declared = assignment.Spec
		}
		b := Borrowed{Volume: name, Lender: topology.CopyKey{App: app}, Dir: declared.VolumeDir(volume)}
		if h, ok := lender.DataLocation(0); ok && h.IsOn(host) && lender.Set == borrower.Set && declared.Volumes[volume].Shared {
			b.Created, b.Data, b.Checkpoint, b.Volumes = lender.Created, h.Data, h.Checkpoint, spec.VolumeDirs(declared)
			lent := declared.Volumes[volume]
			b.Source, b.Owner, b.Mode = lent.Source, lent.Owner, lent.Mode
		}
		list = append(list, b)
	}
	return list
}

// assignHostToVolumeOwners handles a newly placed copy that mounts volumes of other copies. If such an owner has no data on
// any host yet, its data is assigned to the new copy's host.
func (ed *homeEditor) assignHostToVolumeOwners(p Placement) {
	app, _ := ed.state.apps.Get([]byte(p.App))
	spec := app.Versions[p.Version]
	if !spec.Grouped() {
		return
	}
	for _, b := range ed.state.volumesOwnedByOtherCopies(Assignment{Placement: p, Spec: spec}) {
		lender, ok := ed.state.apps.Get([]byte(b.Lender.App))
		if !ok || !lender.KeepsData() || ed.state.groups[b.Lender.App] != ed.state.groups[p.App] {
			continue
		}
		if _, has := lender.DataLocation(0); !has {
			host, _ := ed.state.Host(p.Host)
			ed.setHomes(lender, lender.withHome(Home{Host: host.Name, HostID: host.ID, Data: Data{ID: ed.tx.index}}))
		}
	}
}
