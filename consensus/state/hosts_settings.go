package state

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
)

// HostSettings is the centrally declared agent configuration that was last sent to one host.
type HostSettings struct {
	Spec  intent.Host `json:"spec"`  // the settings for all hosts, merged with the settings for this one
	Given uint64      `json:"given"` // log index of the GiveSettings command that sent these settings
}

// SendSettingsToHost is the command that sends a host its declared settings. Hosts are configured one at a time: the command
// begins this host's turn or, if Done is set, ends it.
type SendSettingsToHost struct {
	Host string `json:"host"`
	Done bool   `json:"done,omitempty"`
}

// SettingsReport tells the leader which centrally declared settings an agent has applied. Older agents cannot be configured
// centrally, and do not send it.
type SettingsReport struct {
	Given uint64   `json:"given,omitempty"` // version of the settings now in effect: the log index at which they were sent
	Own   []string `json:"own,omitempty"`   // the keys that its agent.hcl sets, except labels
}

// SourceOf says which of a host's settings are declared centrally and which come from its local agent.hcl. The report may be
// nil.
func SourceOf(r *SettingsReport) hostconfig.ConfigSources {
	if r == nil {
		return hostconfig.ConfigSources{}
	}
	return hostconfig.ConfigSources{Blocks: true, Own: r.Own}
}

// Get returns the settings. s may be nil.
func (s *HostSettings) Get() HostSettings {
	if s == nil {
		return HostSettings{}
	}
	return *s
}

// DeclaredSettings merges the block for all hosts with the block for the named host. The result has an empty Name.
func DeclaredSettings(s *State, host string) intent.Host {
	common, _ := hostBlockOf(s, intent.AllHosts)
	named, _ := hostBlockOf(s, host)
	h, specific := common.Spec, named.Spec
	h.Name, h.HTTP = "", cmp.Or(specific.HTTP, h.HTTP)
	h.AllowRun, h.AllowReboot, h.AllowUpgrade = cmp.Or(specific.AllowRun, h.AllowRun),
		cmp.Or(specific.AllowReboot, h.AllowReboot), cmp.Or(specific.AllowUpgrade, h.AllowUpgrade)
	h.Labels, h.ReflexAddresses = Overlaid(h.Labels, specific.Labels), Overlaid(h.ReflexAddresses, specific.ReflexAddresses)
	h.HostPaths, h.ReflexUnits = sortedUnion(h.HostPaths, specific.HostPaths), sortedUnion(h.ReflexUnits, specific.ReflexUnits)
	h.LocalRepairs = sortedUnion(h.LocalRepairs, specific.LocalRepairs)
	return h
}

// Overlaid returns the union of two maps without changing either. For a key in both, the value in over wins.
func Overlaid(base, over map[string]string) map[string]string {
	switch {
	case len(base) == 0:
		return over
	case len(over) == 0:
		return base
	}
	both := maps.Clone(base)
	maps.Copy(both, over)
	return both
}

func sortedUnion(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// KeysSetIn returns the names of the settings that have a value in a host declaration.
func KeysSetIn(h intent.Host) (keys []string) {
	for _, f := range fields.Of(reflect.TypeOf(h)) {
		if !f.Label && f.IsSet(reflect.ValueOf(h)) {
			keys = append(keys, f.Key)
		}
	}
	return keys
}

// HostSettingsOutdated reports whether the declared settings of a host differ from those last sent to it.
func HostSettingsOutdated(s *State, h *Host) bool {
	if h.Settings == nil && s.hostBlocks.Len() == 0 {
		return false
	}
	return !sameEncoding(DeclaredSettings(s, h.Name), h.Settings.Get().Spec)
}

// HostBeingConfigured returns the host that has received new settings and has yet to prove healthy with them, or "".
func HostBeingConfigured(s *State) string {
	if h, _ := s.Host(s.hostBeingConfigured); h.Settings == nil { // no host is being configured, or that host has since been removed
		return ""
	}
	return s.hostBeingConfigured
}

// MergeDeclaredLabelsInto merges the centrally declared host labels into the observations, in place. Unlike other host settings,
// labels take effect on all hosts at once. Otherwise, renaming a label would push copies onto the hosts that still had the
// old name.
func MergeDeclaredLabelsInto(s *State, obs Observations) {
	common, _ := hostBlockOf(s, intent.AllHosts)
	for name, o := range obs.Hosts { // each host is updated independently, so map order cannot affect the result
		if o.Settings == nil {
			continue
		}
		named, _ := hostBlockOf(s, name)
		o.Labels = Overlaid(Overlaid(common.Spec.Labels, named.Spec.Labels), o.OwnLabels)
		if h, _ := s.Host(name); h.Worker {
			o.Labels = Overlaid(o.Labels, map[string]string{LabelWorker: "true"})
		}
		obs.Hosts[name] = o
	}
}

// AssumeSettingsApplied predicts what the hosts will report once they have applied their declared settings. It returns a clone of
// the observations with updated labels and host_paths.
func AssumeSettingsApplied(s *State, obs Observations) Observations {
	obs.Hosts = maps.Clone(obs.Hosts)
	MergeDeclaredLabelsInto(s, obs)
	for name, o := range obs.Hosts { // order does not matter
		if o.Settings == nil || o.Paths == nil || slices.Contains(o.Settings.Own, "host_paths") {
			continue
		}
		if allowed := HostPaths(DeclaredSettings(s, name).HostPaths); !slices.Equal(allowed, o.Paths.Allowed) {
			o.Paths = &HostPathsObs{Allowed: allowed, Found: o.Paths.Found, Settings: o.Settings, Supposed: true}
			obs.Hosts[name] = o
		}
	}
	return obs
}

func (ed *hostEditor) sendSettingsToHost(c SendSettingsToHost) *topology.Rejected {
	e, ok := lookupValue(ed.state.hosts, c.Host)
	turn := HostBeingConfigured(ed.state)
	switch holder, _ := ed.state.Host(turn); {
	case !ok:
		return UnknownHost("configure", c.Host)
	case turn != c.Host && (turn != "" && !holder.Worker || c.Done):
		return reject(topology.RejectConflict, "configure host %s: it is not its turn", c.Host)
	case c.Done:
		ed.state.hostBeingConfigured = ""
		ed.tx.queueEvent(OutboxEvent{Host: &HostEvent{Name: c.Host, What: HostConfigured}})
	default:
		e.Settings = &HostSettings{Spec: DeclaredSettings(ed.state, c.Host), Given: ed.tx.index}
		ed.state.hosts, ed.state.hostBeingConfigured, ed.tx.changedHosts[c.Host] = insert(ed.state.hosts, c.Host, &e), c.Host, true
	}
	ed.tx.changed = true
	return nil
}
