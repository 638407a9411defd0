package intent

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
)

// Version returns the first 12 hex digits of a hash over the settings that a running copy depends on: its process,
// ports, resources, checks, sandbox, restart.on, stop.first_signal, stop.main_only, the paths of its volumes and the versions of
// its secrets, with defaults filled in. Two apps with equal versions can take over each other's copies without a restart.
//
// The hash leaves out the fields count, place, update, the rest of stop, disconnect, after, wait_for, max_delay and
// no_backup. It also leaves out the restart limits,
// reflexes, routes, a job's timeout, same_on_all_hosts of mounts, and the service numbers, scrape paths, clients and publishing
// of ports. Changing any of these restarts nothing.
//
// The app must be valid.
func (a App) Version() string {
	a = a.WithDefaults()
	a.Run = a.Run.WithImplicitHostNetwork()
	a.Run.Timeout, a.Run.Pull = 0, ""
	a.Ports = mapPorts(a.Ports, func(_ string, p *Port) { p.Service, p.Scrape, p.Clients = 0, "", ""; p.unpublish() })

	// JSON orders the keys of maps and the fields of structs, so that equal apps
	// have equal bytes. A valid app always marshals.
	data, _ := json.Marshal(struct {
		Run       Run               `json:"run"`
		Ports     map[string]Port   `json:"ports,omitempty"`
		Resources Resources         `json:"resources,omitzero"`
		Checks    []Check           `json:"checks,omitempty"`
		Volumes   map[string]string `json:"volumes,omitempty"`
		Secrets   map[string]Secret `json:"secrets,omitempty"`
		Files     map[string]File   `json:"files,omitempty"`
		Mounts    map[string]Mount  `json:"mounts,omitempty"`
		Views     map[string]Volume `json:"views,omitempty"`
		RestartOn string            `json:"restart_on,omitempty"`
		Sandbox   *Sandbox          `json:"sandbox,omitempty"`
		Stop      Stop              `json:"stop,omitzero"`
	}{
		a.Run, a.Ports, a.Resources, a.Checks, volumePaths(a.Volumes), secretsForVersionHash(a.Secrets,
			a.Once || a.Schedule != ""), a.Files, mountsForVersionHash(a.Mounts), volumesForVersionHash(a.Volumes), a.Restart.On, a.Sandbox,
		Stop{FirstSignal: a.Stop.FirstSignal, MainOnly: a.Stop.MainOnly},
	})
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:6])
}
