package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// ErrSettings is returned by Run when the host blocks of a host with AllowHostBlocks have changed. A
// new agent with the same Config takes them.
var ErrSettings = errors.New("the host blocks of this host have changed")

// settingsRest is how long an agent runs in its mesh before it takes other settings, and before the
// next host does. It renews its leases meanwhile.
const settingsRest = 2 * time.Second

// declared records what host blocks have added to a Config.
type declared struct {
	own    *Config // without them; nil: the host takes none
	source hostconfig.Source
	taken  intent.Host // Config.block at the start
	fault  string      // why a key has no effect
}

// report returns nil for a host that takes no blocks.
func (d declared) report(given uint64) *topology.SettingsReport {
	if d.own == nil {
		return nil
	}
	return &topology.SettingsReport{Given: given, Own: d.source.Own}
}

// with returns c with the keys of h that it does not set itself.
func (c Config) with(h intent.Host) Config {
	c.declared = declared{own: new(c), source: hostconfig.Source{Blocks: true}}
	on := func(b *bool) bool { return b != nil && *b }
	if h.HTTP == "off" {
		h.HTTP = ""
	}
	take(&c, "allow_run", &c.AllowRun, on(h.AllowRun))
	take(&c, "allow_reboot", &c.AllowReboot, on(h.AllowReboot))
	take(&c, "allow_upgrade", &c.AllowUpgrade, on(h.AllowUpgrade))
	take(&c, "reflex_addresses", &c.ReflexAddresses, h.ReflexAddresses)
	take(&c, "reflex_units", &c.ReflexUnits, h.ReflexUnits)
	take(&c, "local_repairs", &c.LocalRepairs, h.LocalRepairs)
	c.dropRefusedRepairs()
	take(&c, "host_paths", &c.HostPaths, h.HostPaths)
	take(&c, "http", &c.HTTP, h.HTTP)
	take(&c, "nats_stream", &c.NATSStream, h.NATSStream)
	take(&c, "nats_stream_age", &c.NATSStreamBounds.Age, h.NATSStreamAge.Std())
	take(&c, "nats_stream_size", &c.NATSStreamBounds.Bytes, int64(h.NATSStreamSize))
	c.Labels = topology.Overlaid(h.Labels, c.Labels)
	return c
}

// dropRefusedRepairs takes from the local_repairs of a block what the host's own keys refuse.
func (c *Config) dropRefusedRepairs() {
	own := c.declared.source.Own
	if slices.Contains(own, "local_repairs") {
		return
	}
	c.LocalRepairs = slices.DeleteFunc(slices.Clone(c.LocalRepairs), func(entry string) bool {
		key, refused := "reflex_units", !slices.Contains(c.ReflexUnits, entry)
		if hostconfig.IsCommand(entry) {
			key, refused = "allow_run", !c.AllowRun
		}
		if !refused || !slices.Contains(own, key) {
			return false
		}
		c.declared.fault = fmt.Sprintf("%s in agent.hcl refuses the local repair %q; to allow it, write local_repairs there too", key, entry)
		return true
	})
}

func take[T any](c *Config, key string, field *T, value T) {
	if slices.Contains(c.OwnKeys, key) || !reflect.ValueOf(*field).IsZero() {
		c.declared.source.Own = append(c.declared.source.Own, key)
	} else {
		*field = value
	}
}

// block returns the keys of c that a host block can set.
func (c Config) block() intent.Host {
	return intent.Host{
		Labels: c.Labels, AllowRun: &c.AllowRun, AllowReboot: &c.AllowReboot, AllowUpgrade: &c.AllowUpgrade,
		ReflexAddresses: c.ReflexAddresses, ReflexUnits: c.ReflexUnits, LocalRepairs: c.LocalRepairs, HostPaths: c.HostPaths, HTTP: c.HTTP,
		NATSStream: c.NATSStream, NATSStreamAge: intent.Duration(c.NATSStreamBounds.Age), NATSStreamSize: intent.Bytes(c.NATSStreamBounds.Bytes),
	}
}

// takeSettings adds the settings in the stored assignments to the configuration, so that a host has
// them after a boot without a leader.
func (a *Agent) takeSettings() {
	if a.cfg.AllowHostBlocks {
		var held storedAssignments
		err := durable.Read(a.store.path(fileAssignments), fileFormat, &held)
		if err != nil || a.known == nil || held.MeshID != a.known.id.Credentials().MeshID {
			held.Settings = nil // the member reports a damaged file
		}
		a.cfg = a.cfg.with(held.Settings.Get().Spec)
		a.cfg.declared.taken = a.cfg.block()
	}
	if err := a.cfg.checkStream(); err != nil { // a block has turned it on, with bounds of agent.hcl
		a.cfg.NATSStream, a.cfg.declared.fault = false, err.Error()
	}
}

// openHTTP opens the port of the key http. One of a host block never keeps the agent from starting.
func (a *Agent) openHTTP() (err error) {
	c := &a.cfg
	if c.HTTP == "" {
		return nil
	}
	isDeclared := c.declared.own != nil && c.declared.own.HTTP == ""
	port, _ := hostconfig.HTTPPort(c.HTTP) // it was validated
	if p := c.Ports; isDeclared && slices.Contains([]int{p.Gossip, p.Mesh, p.NATS, p.NATSCluster}, port) {
		err = fmt.Errorf("open http port: the agent needs port %d itself; set http to another", port)
	} else {
		a.monitor, err = openMonitor(c, &a.member)
	}
	if err != nil && isDeclared {
		c.HTTP, c.declared.fault, err = "", err.Error(), nil
	}
	return err
}

// settingsWatch ends the agent when its assignments bring other settings.
type settingsWatch struct {
	declared    declared
	assignments *assignmentStore
	reportNow   chan<- struct{}
	log         *slog.Logger

	confirmed chan struct{} // cap 1: the mesh has confirmed the assignments
	given     atomic.Uint64
}

func (w *settingsWatch) run(ctx context.Context) error {
	for rest := settingsRest; ; rest = 0 {
		select {
		case <-ctx.Done():
			return nil
		case <-w.confirmed:
		}
		if !pause.For(ctx, rest) {
			return nil
		}
		assigned := w.assignments.Current()
		settings := assigned.Settings.Get()
		if assigned.Gone == nil && !reflect.DeepEqual(w.declared.own.with(settings.Spec).block(), w.declared.taken) {
			w.log.Info("the host blocks have changed; the agent restarts, and copies run on")
			return ErrSettings
		}
		if w.given.Swap(settings.Given) != settings.Given {
			notify.Send(w.reportNow)
		}
	}
}
