package troubles

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

func (f troubleFinder) hostsWith(match func(api.Host) bool) (names []string) {
	for _, h := range f.input.Hosts {
		if match(h) {
			names = append(names, h.Name)
		}
	}
	return names
}

// isFailedAndSilent reports whether gossip has declared a host failed and the host has stopped reporting.
func isFailedAndSilent(h api.Host) bool { return h.Status == hostFailed && !h.Reporting }

// isLost reports whether a host is unexpectedly down: it has failed and stopped reporting, and was not ordered to reboot or
// upgrade.
func isLost(h api.Host) bool {
	return isFailedAndSilent(h) && (h.Maintenance == nil || !h.Maintenance.Active() || h.Maintenance.Phase != topology.HostOrdered)
}

// findLostHosts returns a finding for each lost host, naming the copies that wait for it. If more than phrase.MaxListed
// hosts are lost, it returns one combined finding instead.
func (f troubleFinder) findLostHosts() (out []finding) {
	lost, size := f.hostsWith(isLost), 1
	if len(lost) > phrase.MaxListed {
		size = len(lost)
	}

	for names := range slices.Chunk(lost, size) {
		t, them := finding{kind: HostLost, hosts: names}, phrase.Plural(len(names), "it.", "them.")
		if t.remedy = f.lostHostRemedy(names[0]); len(names) > 1 {
			t.remedy = newRemedy("Check their network and power. They are listed by:", "hosts")
		}
		switch waiting := copiesWaitingFor(f.input.Apps, names); {
		case f.input.Fault != nil:
			t.remedy = &remedy{} // give no advice here: the NoLeader trouble already gives it
		case len(waiting) > 0:
			t.why = phrase.List(waiting) + phrase.Plural(len(waiting), " waits", " wait") + " for " + them
		default:
			t.why = "No copy waits for " + them
		}
		out = append(out, t)
	}
	return out
}

// copiesWaitingFor returns the ids of the copies that went down with one of the hosts, or can run on no other.
func copiesWaitingFor(apps []topology.AppStatus, hosts []string) (ids []string) {
	for _, st := range apps {
		for _, c := range st.Copies {
			if slices.Contains(hosts, c.WaitsFor) || st.Want > 0 && c.State == topology.CopyLost && slices.Contains(hosts, c.Host) {
				ids = append(ids, c.ID)
			}
		}
	}
	return ids
}

// warningsReportedByHost returns the warnings that a host reports about itself. A host that runs a different release may send a warning
// with a missing or unknown kind. Such a warning is classed as HostFault.
func warningsReportedByHost(h api.Host) []api.Note {
	if len(h.Notes) == 0 && h.Note != "" {
		return []api.Note{{Kind: HostFault, Text: h.Note}}
	}
	notes := slices.Clone(h.Notes)
	for i, n := range notes {
		if at := tableIndex(n.Kind); at < 0 || !Table[at].Note {
			notes[i].Kind = HostFault
		}
	}
	return notes
}

// findHostWarnings turns the warnings that hosts report about themselves into findings. Hosts with the same warning share one
// finding. Hosts that are down are skipped, unless they block the mesh.
func (f troubleFinder) findHostWarnings() (out []finding) {
	var notes []api.Note // distinct notes in reported order; a host lists its most far-reaching fault first
	byNote, up := map[api.Note][]string{}, 0
	for _, h := range f.input.Hosts {
		if h.Status == hostAlive && !h.Worker {
			up++
		}
		for _, n := range warningsReportedByHost(h) {
			if isFailedAndSilent(h) && n.Kind != VoterBlocksMesh {
				continue
			}
			if byNote[n] == nil {
				notes = append(notes, n)
			}
			byNote[n] = append(byNote[n], h.Name)
		}
	}

	// Count the hosts that cannot publish each app's port. If no host can, the trouble is reported for the app.
	unbound := map[string]int{}
	for n, hosts := range byNote {
		if n.Kind == HostPort && n.App != "" {
			unbound[n.App] += len(hosts)
		}
	}

	for _, n := range notes {
		t := finding{kind: n.Kind, hosts: byNote[n], app: n.App, why: n.Text, remedy: &remedy{}} // no default remedy, because the host's warning may include its own
		if n.Kind == HostSilent {
			t.why, t.remedy = phrase.FormatAsSentence(n.Text), nil
		}
		if n.Kind == HostPort && unbound[n.App] >= max(up, 1) {
			t.kind = PortUnbound
		}
		out = append(out, t)
	}
	return out
}

// lowDisk is the fraction of used space at which a disk counts as almost full.
const lowDisk = 0.95

func (f troubleFinder) findLowDisks() []finding {
	names := f.hostsWith(func(h api.Host) bool { return h.Status != hostFailed && h.Vitals.Disk >= lowDisk })
	if len(names) == 0 {
		return nil
	}
	why := fmt.Sprintf("The disk below data_dir is more than %.0f %% full. A host with a full disk gets no new copies.", 100*lowDisk)
	return []finding{{kind: HostDiskLow, hosts: names, why: why}}
}

// findPowerCuts finds the hosts that have just booted without an orderly shutdown.
func (f troubleFinder) findPowerCuts() []finding {
	names := f.hostsWith(func(h api.Host) bool {
		b, ok := f.input.Past.Boots[h.Name]
		return ok && !b.Clean && f.now.Sub(b.At) < recentWindow
	})
	if len(names) == 0 {
		return nil
	}
	return []finding{{kind: PowerCut, hosts: names, why: uncleanBootText}}
}

const uncleanBootText = "No orderly shutdown came before the boot, so writes that were not flushed may be lost."
