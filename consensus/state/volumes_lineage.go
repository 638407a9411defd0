package state

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// CopyLineage is a host's report of the lineage of one copy's data.
type CopyLineage struct {
	Copy    topology.CopyKey `json:"copy"`
	Data    uint64           `json:"data"`    // the copy's Data.ID at the time of the report
	Lineage topology.Lineage `json:"lineage"` // the data's lineage, without the changes made on its current branch
}

func (ed *homeEditor) recordLineages(list []CopyLineage) {
	for _, reported := range list {
		app, ok := ed.state.apps.Get([]byte(reported.Copy.App))
		if !ok {
			continue
		}
		if h, ok := app.DataLocation(reported.Copy.N); ok && h.Data.ID == reported.Data && h.Lineage != reported.Lineage {
			h.Lineage = topology.ParseLineage(string(reported.Lineage))
			ed.setHomes(app, app.withHome(h))
			ed.tx.changedHosts[h.Host] = true
		}
	}
}
