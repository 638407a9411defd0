package intent

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Host declares agent.hcl settings centrally, for the hosts that have allow_host_blocks. The order of precedence is: the
// agent.hcl file on the host, then the declaration that names the host, then the declaration for all hosts. Lists and maps
// of the two declarations are combined.
type Host struct {
	Name   string            `json:"name" hcl:",label"` // name of a host, or * for all hosts
	Labels map[string]string `json:"labels,omitempty"`  // facts about the host that placement can use

	AllowRun        *bool             `json:"allow_run,omitempty"`        // lets reflex rules, their senses and the DNS hook run commands on the host
	AllowReboot     *bool             `json:"allow_reboot,omitempty"`     // ganglion reboot may reboot the host
	AllowUpgrade    *bool             `json:"allow_upgrade,omitempty"`    // ganglion upgrade may upgrade its agent
	ReflexAddresses map[string]string `json:"reflex_addresses,omitempty"` // networks whose addresses reflexes may claim, each with its interface
	ReflexUnits     []string          `json:"reflex_units,omitempty"`     // systemd units on which reflexes may act
	HostPaths       []string          `json:"host_paths,omitempty"`       // host paths that apps may mount, with everything below them; PATH:ro allows only reading

	HTTP string `json:"http,omitempty"` // IP:PORT at which the agent serves metrics and its health, or off

	NATSStream     bool     `json:"nats_stream,omitempty"`                    // keep events in a JetStream stream; can be set only for all hosts together
	NATSStreamAge  Duration `json:"nats_stream_age,omitempty" hcl:",nonzero"` // how long the stream keeps an event; default 7d
	NATSStreamSize Bytes    `json:"nats_stream_size,omitempty"`               // size of the stream on each voter; default 256MiB

	LocalRepairs []string `json:"local_repairs,omitempty"` // commands and systemd units that reflex rules may use to repair a host without a leader
}

const (
	maxHostEntries = 64
	maxLabelText   = 256

	// The range of a declared http port. It excludes the ports of sshd and the ingress, and the kernel's ephemeral ports.
	firstHTTPPort = 1024
	lastHTTPPort  = 32767
)

// CheckHostBlock validates the name of a Host.
func CheckHostBlock(name string) error {
	if name == AllHosts {
		return nil
	}
	return syntax.CheckName(name)
}

// Validate returns the problems of one host declaration. Their field paths are relative to the declaration.
func (h Host) Validate() error { return asError(h.problems()) }

func (h Host) problems() []Problem {
	var collector problemCollector
	f := collector.rootFieldPath()
	f.at("name").failIf(CheckHostBlock(h.Name))
	if n := max(len(h.Labels), len(h.ReflexAddresses), len(h.ReflexUnits)); n > maxHostEntries {
		f.at("name").fail("labels, reflex_addresses and reflex_units may have %d entries each, and one has %d", maxHostEntries, n)
		return collector.problems
	}

	for _, name := range slices.Sorted(maps.Keys(h.Labels)) {
		if name == "" {
			f.at("labels").fail("a label has no name")
		}
		f.at("labels").key(name).checkText(name+h.Labels[name], maxLabelText)
	}

	f.at("reflex_addresses").failIf(hostconfig.CheckAddresses(h.ReflexAddresses))
	f.at("reflex_units").failIf(hostconfig.CheckUnits(h.ReflexUnits))
	f.at("local_repairs").failIf(hostconfig.CheckRepairAllowlist(h.LocalRepairs))
	f.at("host_paths").failIf(hostconfig.CheckPaths(h.HostPaths))

	if h.HTTP != "" && h.HTTP != "off" {
		port, err := hostconfig.HTTPPort(h.HTTP)
		if f.at("http").failIf(err); err == nil && (port < firstHTTPPort || port > lastHTTPPort) {
			f.at("http").fail("port %d: want %d to %d, such as 7980; only agent.hcl can set another", port, firstHTTPPort, lastHTTPPort)
		}
	}

	switch {
	case h.Name != AllHosts && (h.NATSStream || h.NATSStreamAge != 0 || h.NATSStreamSize != 0):
		f.at("nats_stream").fail(`the keys of the stream must be equal on all hosts; move them to host "*"`)
	case h.NATSStreamAge != 0 && h.NATSStreamAge.Std() < hostconfig.MinStreamAge:
		f.at("nats_stream_age").fail("%s: want at least 1m", h.NATSStreamAge)
	case h.NATSStreamSize != 0 && h.NATSStreamSize < hostconfig.MinStreamSize:
		f.at("nats_stream_size").fail("%d bytes: want at least 1MiB", int64(h.NATSStreamSize))
	}
	return collector.problems
}
