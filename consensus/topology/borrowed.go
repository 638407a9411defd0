package topology

import (
	"maps"
	"slices"
)

// Borrowed is a volume that a copy mounts from the directory of another copy, the lender. The lender is always copy 0
// of an app. A volume is borrowed if it has From, or if it is Shared and the copy is not copy 0.
type Borrowed struct {
	Volume string  `json:"volume"`           // its name in Assignment.Spec, which has Path, Subdir and ReadOnly
	Lender CopyKey `json:"lender"`           // may have no assignment: its app may be a job, or have no copies
	Dir    string  `json:"dir"`              // relative to the lender's directory, as intent.App.VolumeDir
	Source string  `json:"source,omitempty"` // of the lender's volume, like Owner and Mode
	Owner  string  `json:"owner,omitempty"`
	Mode   string  `json:"mode,omitempty"`
	// Created, Data and Checkpoint are those of an Assignment of the lender. Data.ID is 0 if this host
	// does not have the lender's data. The copy must not start then.
	Created    uint64     `json:"created,omitempty"`
	Data       Data       `json:"data,omitzero"`
	Checkpoint Checkpoint `json:"checkpoint,omitzero"`
	Volumes    []string   `json:"volumes,omitempty"` // intent.App.VolumeDirs of the lender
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

// ensureVolumeOwnersHaveHomes gives a home to each copy whose volumes the newly placed copy p mounts, unless it has
// one. The new home is p's host.
func (ed *homeEditor) ensureVolumeOwnersHaveHomes(p Placement) {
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
