package virtual

import "slices"

// Isolate cuts hosts off from all others. They still reach each other. It replaces an earlier
// partition.
func (m *Mesh) Isolate(hosts ...*Host) {
	var names []string
	for _, h := range hosts {
		names = append(names, h.Name)
	}
	m.CutLinks(func(from, to string) bool { return slices.Contains(names, from) != slices.Contains(names, to) })
}

// CutLinks blocks traffic from one host to another while cut returns true. It replaces an
// earlier partition.
func (m *Mesh) CutLinks(cut func(from, to string) bool) {
	m.Heal()
	for i, a := range m.Hosts {
		for _, b := range m.Hosts[i+1:] {
			if cut(a.Name, b.Name) || cut(b.Name, a.Name) {
				m.ledger.trouble(a.Name, b.Name, linkCut)
			}
		}
	}
	m.Net.Cut(cut)
}

// Heal restores all links.
func (m *Mesh) Heal() {
	m.Net.Cut(nil)
	m.ledger.over(func(t Trouble) bool { return t.What == linkCut })
}

// SetInbound sets whether other hosts can open connections to this one. Open connections and gossip
// go on, as behind a stateful firewall.
func (h *Host) SetInbound(open bool) {
	h.mesh.Net.setClosed(h.Name, !open)
	if open {
		h.mesh.ledger.over(func(t Trouble) bool { return t.A == h.Name && t.What == noInbound })
	} else {
		h.mesh.ledger.trouble(h.Name, "", noInbound)
	}
}

// SetSmallMTU sets whether the links of the host lose large packets. A connection stands still from its first large write
// until the fault ends. Gossip goes on.
func (h *Host) SetSmallMTU(small bool) {
	h.mesh.Net.setSmallMTU(h.Name, small)
	if small {
		h.mesh.ledger.trouble(h.Name, "", smallMTU)
	} else {
		h.mesh.ledger.over(func(t Trouble) bool { return t.A == h.Name && t.What == smallMTU })
	}
}
