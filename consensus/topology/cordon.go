package topology

import "fmt"

// Cordon is the cause for which a host has taken itself out of service. It is an observation, and
// never enters the log. The empty value means that the host is in service.
type Cordon string

// The causes of a cordon. They travel in gossip and are part of the API.
const (
	CordonDisk        Cordon = "disk"        // its disk hangs, is read-only or has errors, so it cannot save new assignments
	CordonUnreachable Cordon = "unreachable" // other hosts cannot connect to it
	CordonDiskFull    Cordon = "disk-full"
	CordonRule        Cordon = "rule"      // a reflex has the action cordon()
	CordonReturning   Cordon = "returning" // the cause is gone, and the host waits to be sure that it stays healthy
)

// Describe returns a short phrase that explains why a host is cordoned, such as "its disk is full".
func (c Cordon) Describe() string {
	switch c {
	case CordonDisk:
		return "its disk takes no writes"
	case CordonUnreachable:
		return "other hosts cannot reach it"
	case CordonDiskFull:
		return "its disk is full"
	case CordonRule:
		return "a reflex holds"
	case CordonReturning:
		return "it has just recovered"
	}
	return "its agent finds it unfit" // a cause that only a later release knows
}

// ShouldHonourCordons reports whether few enough hosts are cordoned or unhealthy for cordons to be honoured. The limit is 30% of
// the hosts, or one host in a small mesh, and at least one host must remain. Beyond it, the remaining hosts could not take
// over the work. The failure gate (S9) uses the same limit.
func ShouldHonourCordons(totalHosts, unavailableHosts int) bool {
	return unavailableHosts < totalHosts && unavailableHosts*10 <= max(10, totalHosts*3)
}

// SelfCordonSetting sets whether hosts may cordon themselves.
type SelfCordonSetting struct {
	Off bool `json:"off,omitempty"`
}

// ParseSelfCordon reads the value of the setting self_cordon.
func ParseSelfCordon(value string) (SelfCordonSetting, error) {
	if value != "on" && value != "off" {
		return SelfCordonSetting{}, fmt.Errorf("set self_cordon: %.40q is neither on nor off", value)
	}
	return SelfCordonSetting{Off: value == "off"}, nil
}

// String returns the setting as users write it.
func (c SelfCordonSetting) String() string {
	if c.Off {
		return "off"
	}
	return "on"
}

// SelfCordon returns the setting that says whether unhealthy hosts may cordon themselves.
func (s *State) SelfCordon() SelfCordonSetting { return SelfCordonSetting{Off: s.selfCordonOff} }

func (ed *settingsEditor) setSelfCordon(c SelfCordonSetting) *Rejected {
	if before := ed.state.SelfCordon(); before != c {
		ed.tx.queueSettingChangeEvent(SettingSelfCordon, before.String(), c.String())
		ed.state.selfCordonOff, ed.tx.changed = c.Off, true
		ed.tx.markAllHostsChanged() // assignments include the setting
	}
	return nil
}

// MissedHost is a host that another one cannot connect to.
type MissedHost struct {
	Host string
	Link bool // true if the tunnel between the hosts fails; false if the host's own address does
}
