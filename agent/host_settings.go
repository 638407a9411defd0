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
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// ErrSettings is returned by Run when AllowHostBlocks is set and the host blocks for this host have changed. A new agent
// with the same Config applies the new settings.
var ErrSettings = errors.New("the host blocks of this host have changed")

// settingsDelay is the minimum time that an agent runs in its mesh before it acts on changed host blocks. Hosts restart for
// new settings in turn, so it also delays the next host. The agent renews its leases meanwhile.
const settingsDelay = 2 * time.Second

// hostBlockState records what host blocks have added to a Config.
type hostBlockState struct {
	ownConfig *Config // the Config without host blocks; nil if the host accepts none
	source    hostconfig.Source
	atStart   intent.Host // the result of Config.asHostBlock when the agent started
	fault     string      // why a setting from a host block could not be applied; empty if all were
}

// settingsReport returns the host's settings for its report, or nil if the host accepts no host blocks.
func (d hostBlockState) settingsReport(given uint64) *topology.SettingsReport {
	if d.ownConfig == nil {
		return nil
	}
	return &topology.SettingsReport{Given: given, Own: d.source.Own}
}

// withHostBlock returns c plus those keys of the host block h that c does not set itself.
func (c Config) withHostBlock(h intent.Host) Config {
	c.hostBlocks = hostBlockState{ownConfig: new(c), source: hostconfig.Source{Blocks: true}}
	on := func(b *bool) bool { return b != nil && *b }
	if h.HTTP == "off" {
		h.HTTP = ""
	}

	setUnlessConfiguredLocally(&c, "allow_run", &c.AllowRun, on(h.AllowRun))
	setUnlessConfiguredLocally(&c, "allow_reboot", &c.AllowReboot, on(h.AllowReboot))
	setUnlessConfiguredLocally(&c, "allow_upgrade", &c.AllowUpgrade, on(h.AllowUpgrade))
	setUnlessConfiguredLocally(&c, "reflex_addresses", &c.ReflexAddresses, h.ReflexAddresses)
	setUnlessConfiguredLocally(&c, "reflex_units", &c.ReflexUnits, h.ReflexUnits)
	setUnlessConfiguredLocally(&c, "local_repairs", &c.LocalRepairs, h.LocalRepairs)
	c.dropForbiddenLocalRepairs()
	setUnlessConfiguredLocally(&c, "host_paths", &c.HostPaths, h.HostPaths)
	setUnlessConfiguredLocally(&c, "http", &c.HTTP, h.HTTP)
	setUnlessConfiguredLocally(&c, "nats_stream", &c.NATSStream, h.NATSStream)
	setUnlessConfiguredLocally(&c, "nats_stream_age", &c.NATSStreamBounds.Age, h.NATSStreamAge.Std())
	setUnlessConfiguredLocally(&c, "nats_stream_size", &c.NATSStreamBounds.Bytes, int64(h.NATSStreamSize))
	c.Labels = topology.Overlaid(h.Labels, c.Labels)
	return c
}

// dropForbiddenLocalRepairs removes those local_repairs of a host block that the keys in agent.hcl forbid.
func (c *Config) dropForbiddenLocalRepairs() {
	own := c.hostBlocks.source.Own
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
		c.hostBlocks.fault = fmt.Sprintf("%s in agent.hcl refuses the local repair %q; to allow it, write local_repairs there too", key, entry)
		return true
	})
}

func setUnlessConfiguredLocally[T any](c *Config, key string, field *T, value T) {
	if slices.Contains(c.OwnKeys, key) || !reflect.ValueOf(*field).IsZero() {
		c.hostBlocks.source.Own = append(c.hostBlocks.source.Own, key)
	} else {
		*field = value
	}
}

// asHostBlock returns the keys of c that a host block can set.
func (c Config) asHostBlock() intent.Host {
	return intent.Host{
		Labels: c.Labels, AllowRun: &c.AllowRun, AllowReboot: &c.AllowReboot, AllowUpgrade: &c.AllowUpgrade,
		ReflexAddresses: c.ReflexAddresses, ReflexUnits: c.ReflexUnits, LocalRepairs: c.LocalRepairs, HostPaths: c.HostPaths, HTTP: c.HTTP,
		NATSStream: c.NATSStream, NATSStreamAge: intent.Duration(c.NATSStreamBounds.Age), NATSStreamSize: intent.Bytes(c.NATSStreamBounds.Bytes),
	}
}

// applyHostBlocks adds the host blocks in the stored assignments to the configuration, so that they apply after a boot
// even without a leader.
func (a *Agent) applyHostBlocks() {
	if a.cfg.AllowHostBlocks {
		var held storedAssignments
		err := durable.Read(a.store.path(fileAssignments), fileFormat, &held)
		if err != nil || a.storedAdmission == nil || held.MeshID != a.storedAdmission.id.Credentials().MeshID {
			held.Settings = nil // use no host blocks; a damaged file is reported later, when the member loads it
		}
		a.cfg = a.cfg.withHostBlock(held.Settings.Get().Spec)
		a.cfg.hostBlocks.atStart = a.cfg.asHostBlock()
	}
	if err := a.cfg.checkEventStreamLimits(); err != nil { // a host block enabled the stream, and the bounds in agent.hcl are invalid
		a.cfg.NATSStream, a.cfg.hostBlocks.fault = false, err.Error()
	}
}

// openHTTP opens the port of the setting http. If the setting comes from a host block, a failure is only recorded and
// the agent still starts.
func (a *Agent) openHTTP() (err error) {
	c := &a.cfg
	if c.HTTP == "" {
		return nil
	}
	isDeclared := c.hostBlocks.ownConfig != nil && c.hostBlocks.ownConfig.HTTP == ""
	port, _ := hostconfig.HTTPPort(c.HTTP) // it was validated
	if p := c.Ports; isDeclared && slices.Contains([]int{p.Gossip, p.Mesh, p.NATS, p.NATSCluster}, port) {
		err = fmt.Errorf("open http port: the agent needs port %d itself; set http to another", port)
	} else {
		a.monitor, err = openMonitor(c, &a.member)
	}
	if err != nil && isDeclared {
		c.HTTP, c.hostBlocks.fault, err = "", err.Error(), nil
	}
	return err
}

// settingsWatch ends the agent with ErrSettings when its assignments contain changed host blocks.
type settingsWatch struct {
	hostBlocks  hostBlockState
	assignments *assignmentStore
	reportNow   chan<- struct{}
	log         *slog.Logger

	confirmed chan struct{} // signalled when the mesh has confirmed the assignments; capacity 1
	given     atomic.Uint64
}

func (w *settingsWatch) run(ctx context.Context) error {
	for rest := settingsDelay; ; rest = 0 {
		select {
		case <-ctx.Done():
			return nil
		case <-w.confirmed:
		}
		if !sleep.For(ctx, rest) {
			return nil
		}
		assigned := w.assignments.Current()
		settings := assigned.Settings.Get()
		if assigned.Gone == nil && !reflect.DeepEqual(w.hostBlocks.ownConfig.withHostBlock(settings.Spec).asHostBlock(), w.hostBlocks.atStart) {
			w.log.Info("the host blocks have changed; the agent restarts, and copies run on")
			return ErrSettings
		}
		if w.given.Swap(settings.Given) != settings.Given {
			wakeup.Send(w.reportNow)
		}
	}
}
