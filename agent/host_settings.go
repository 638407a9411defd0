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

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// ErrSettings is returned by Run when this host's centrally declared settings have changed (see Config.AllowHostBlocks).
// Start a new agent with the same Config to apply them.
var ErrSettings = errors.New("the host blocks of this host have changed")

// settingsDelay is how long a newly started agent waits before it checks its centrally declared settings. This gives it time
// to renew its leases between two restarts. It also paces a rolling change of settings, since the next host restarts only
// after this one reports that it is up to date.
const settingsDelay = 2 * time.Second

// hostBlockState records which parts of a Config come from agent.hcl, and which from central settings. Users declare central
// settings in "host" blocks that they apply to the mesh.
type hostBlockState struct {
	localConfig *Config // the Config before central settings were merged in; nil if they are disabled
	source      hostconfig.ConfigSources
	atStart     intent.Host // the result of Config.asHostBlock when the agent started
	applyError  string      // why a centrally declared setting could not be applied; empty if all were
}

// settingsReport returns what the leader needs to know of this host's settings: the revision in effect, and the keys that
// are set locally. It returns nil if the host does not accept central settings.
func (s hostBlockState) settingsReport(appliedRevision uint64) *state.SettingsReport {
	if s.localConfig == nil {
		return nil
	}
	return &state.SettingsReport{Given: appliedRevision, Own: s.source.Own}
}

// withHostBlock returns the Config with the centrally declared settings merged in. Values that are set locally take
// precedence.
func (c Config) withHostBlock(h intent.Host) Config {
	c.hostBlocks = hostBlockState{localConfig: new(c), source: hostconfig.ConfigSources{Blocks: true}}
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
	c.dropForbiddenRepairActions()
	setUnlessConfiguredLocally(&c, "host_paths", &c.HostPaths, h.HostPaths)
	setUnlessConfiguredLocally(&c, "http", &c.HTTP, h.HTTP)
	setUnlessConfiguredLocally(&c, "nats_stream", &c.NATSStream, h.NATSStream)
	setUnlessConfiguredLocally(&c, "nats_stream_age", &c.NATSStreamBounds.Age, h.NATSStreamAge.Std())
	setUnlessConfiguredLocally(&c, "nats_stream_size", &c.NATSStreamBounds.Bytes, int64(h.NATSStreamSize))
	c.Labels = state.Overlaid(h.Labels, c.Labels)
	return c
}

// dropForbiddenRepairActions keeps the central local_repairs setting from bypassing the host's own agent.hcl. It drops
// commands if that file turns allow_run off. It drops systemd units if that file has a reflex_units list without them.
func (c *Config) dropForbiddenRepairActions() {
	localKeys := c.hostBlocks.source.Own
	if slices.Contains(localKeys, "local_repairs") {
		return
	}
	c.LocalRepairs = slices.DeleteFunc(slices.Clone(c.LocalRepairs), func(entry string) bool {
		key, refused := "reflex_units", !slices.Contains(c.ReflexUnits, entry)
		if hostconfig.IsCommandLine(entry) {
			key, refused = "allow_run", !c.AllowRun
		}
		if !refused || !slices.Contains(localKeys, key) {
			return false
		}
		c.hostBlocks.applyError = fmt.Sprintf("%s in agent.hcl refuses the local repair %q; to allow it, write local_repairs there too", key, entry)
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

// asHostBlock returns the current values of all settings that can be declared centrally.
func (c Config) asHostBlock() intent.Host {
	return intent.Host{
		Labels: c.Labels, AllowRun: &c.AllowRun, AllowReboot: &c.AllowReboot, AllowUpgrade: &c.AllowUpgrade,
		ReflexAddresses: c.ReflexAddresses, ReflexUnits: c.ReflexUnits, LocalRepairs: c.LocalRepairs, HostPaths: c.HostPaths, HTTP: c.HTTP,
		NATSStream: c.NATSStream, NATSStreamAge: intent.Duration(c.NATSStreamBounds.Age), NATSStreamSize: intent.Bytes(c.NATSStreamBounds.Bytes),
	}
}

// applyHostBlocks merges the centrally declared host settings into the agent's configuration. It reads them from the
// assignments on disk, so they apply after a boot even without a leader.
func (a *Agent) applyHostBlocks() {
	if a.cfg.HostBlocksOnJoin && (a.storedAdmission == nil || a.store.exists(fileHostBlocks)) {
		a.cfg.AllowHostBlocks = true
	}
	if a.cfg.AllowHostBlocks {
		var stored storedAssignments
		err := durable.Read(a.store.path(fileAssignments), fileFormat, &stored)
		if err != nil || a.storedAdmission == nil || stored.MeshID != a.storedAdmission.id.Credentials().MeshID {
			stored.Settings = nil // use no central settings; assignmentStore.restore reports a damaged file
		}
		a.cfg = a.cfg.withHostBlock(stored.Settings.Get().Spec)
		a.cfg.hostBlocks.atStart = a.cfg.asHostBlock()
	}
	// A central setting has enabled the NATS event stream, but its limits in agent.hcl are invalid. Run without the stream.
	if err := a.cfg.checkEventStreamLimits(); err != nil {
		a.cfg.NATSStream, a.cfg.hostBlocks.applyError = false, err.Error()
	}
}

// openHTTP opens the port for metrics and health checks, if one is configured. If the address was declared centrally rather
// than in agent.hcl, a failure is only recorded and the agent still starts.
func (a *Agent) openHTTP() (err error) {
	c := &a.cfg
	if c.HTTP == "" {
		return nil
	}
	isDeclared := c.hostBlocks.localConfig != nil && c.hostBlocks.localConfig.HTTP == ""
	port, _ := hostconfig.HTTPPort(c.HTTP) // it was validated
	if p := c.Ports; isDeclared && slices.Contains([]int{p.Gossip, p.Mesh, p.NATS, p.NATSCluster}, port) {
		err = fmt.Errorf("open http port: the agent needs port %d itself; set http to another", port)
	} else {
		a.metricsServer, err = openMetricsServer(c, a)
	}
	if err != nil && isDeclared {
		c.HTTP, c.hostBlocks.applyError, err = "", err.Error(), nil
	}
	return err
}

// settingsWatch stops the agent with ErrSettings when this host's centrally declared settings change, so that it restarts
// with the new values.
type settingsWatch struct {
	hostBlocks  hostBlockState
	assignments *assignmentStore
	reportNow   chan<- struct{}
	log         *slog.Logger

	confirmed       chan struct{} // signalled when the mesh has confirmed the assignments; capacity 1
	appliedRevision atomic.Uint64
}

func (w *settingsWatch) run(ctx context.Context) error {
	for delay := settingsDelay; ; delay = 0 {
		select {
		case <-ctx.Done():
			return nil
		case <-w.confirmed:
		}
		if !sleep.For(ctx, delay) {
			return nil
		}
		assigned := w.assignments.Current()
		settings := assigned.Settings.Get()
		if assigned.Gone == nil && !reflect.DeepEqual(w.hostBlocks.localConfig.withHostBlock(settings.Spec).asHostBlock(), w.hostBlocks.atStart) {
			w.log.Info("the host blocks have changed; the agent restarts, and copies run on")
			return ErrSettings
		}
		if w.appliedRevision.Swap(settings.Given) != settings.Given {
			wakeup.Send(w.reportNow)
		}
	}
}
