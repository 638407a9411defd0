package agent

import (
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// loadKnownAddress reads the IP address at which a leader last heard from this host.
func (m *meshMember) loadKnownAddress() error {
	var ip string
	err := durable.ReadOrQuarantine(m.store.path(fileAddress), fileFormat, &ip, m.log, "it is written anew once a leader answers")
	m.self.SetKnownIP(ip)
	return err
}

// recordKnownAddress records that a leader has heard from this host at its current address.
func (m *meshMember) recordKnownAddress() {
	if ip := m.self.IP(); m.self.SetKnownIP(ip) {
		if err := m.store.save(fileAddress, ip); err != nil { // only a debug line, because a full disk is reported separately
			m.log.Debug("store the address of this host", "error", err)
		}
	}
}
