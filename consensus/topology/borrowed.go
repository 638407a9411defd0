package topology

import (
	"maps"
	"slices"
)

// Borrowed is a volume that a copy mounts from the directory of another copy, the lender. The lender is always copy 0
// of an app. A volume is borrowed if it has From, or if it is Shared and the copy is not copy 0.
type Borrowed struct {
	Volume string  `json:"volume"`           // the volume's name in Assignment.Spec, where its Path, Subdir and ReadOnly are
	Lender CopyKey `json:"lender"`           // the copy that owns the volume; may be unassigned if its app is a job or has no copies
	Dir    string  `json:"dir"`              // the volume's directory, relative to the directory of the copy that owns it
	Source string  `json:"source,omitempty"` // Source, Owner and Mode are copied from the lending app's volume
	Owner  string  `json:"owner,omitempty"`
	Mode   string  `json:"mode,omitempty"`
	// Created, Data and Checkpoint describe the lending copy, like the fields of the same names in Assignment. Data.ID is 0
	// if this host does not have the lender's data; the borrowing copy must not start then.
	Created    uint64     `json:"created,omitempty"`
	Data       Data       `json:"data,omitzero"`
	Checkpoint Checkpoint `json:"checkpoint,omitzero"`
	Volumes    []string   `json:"volumes,omitempty"` // directories of all volumes of the lending copy
}

// borrowedVolumes returns the borrowed volumes of an assignment, by name.
func (s *State) borrowedVolumes(as Assignment) (list []Borrowed) {
	if !as.Spec.Grouped() {
		return nil
	}
	host, _ := s.Host(as.Placement.Host)
	own, _ := s.App(as.Placement.App)

	for _, name := range slices.Sorted(maps.Keys(as.Spec.Volumes)) {
		v := as.Spec.Volumes[name]
		app, volume, ok := v.Lender(name)
		if v.Shared && as.Placement.N > 0 && v.Path != "" {
			app, volume, ok = as.Placement.App, name, true
		}
		if !ok {
			continue
		}

		lender, _ := s.App(app)
		spec := lender.Spec
		if app == as.Placement.App {
			spec = as.Spec
		}
		b := Borrowed{Volume: name, Lender: CopyKey{App: app}, Dir: spec.VolumeDir(volume)}
		if h, ok := lender.Home(0); ok && h.IsOn(host) && lender.Set == own.Set && spec.Volumes[volume].Shared {
			b.Created, b.Data, b.Checkpoint, b.Volumes = lender.Created, h.Data, h.Checkpoint, spec.VolumeDirs()
			lent := spec.Volumes[volume]
			b.Source, b.Owner, b.Mode = lent.Source, lent.Owner, lent.Mode
		}
		list = append(list, b)
	}
	return list
}

// assignHostToVolumeOwners makes p's host the home host of each copy whose volumes p mounts, unless that copy already has
// a home host. p is a newly placed copy.
func (ed *dataLocationEditor) assignHostToVolumeOwners(p Placement) {
	app, _ := ed.state.apps.Get([]byte(p.App))
	made := app.Versions[p.Version]
	if !made.Grouped() {
		return
	}
	for _, b := range ed.state.borrowedVolumes(Assignment{Placement: p, Spec: made}) {
		lender, ok := ed.state.apps.Get([]byte(b.Lender.App))
		if !ok || !lender.KeepsData() || ed.state.groups[b.Lender.App] != ed.state.groups[p.App] {
			continue
		}
		if _, has := lender.Home(0); !has {
			host, _ := ed.state.Host(p.Host)
			ed.setHomes(lender, lender.withHome(Home{Host: host.Name, HostID: host.ID, Data: Data{ID: ed.tx.index}}))
		}
	}
}
