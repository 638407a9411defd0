//go:build linux

// Package agentcmd runs an agent as a process: its settings, its log, and its notifications to
// systemd.
package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/idle"
	"github.com/ganglion-mesh/ganglion/internal/lib/passwords"
	"github.com/ganglion-mesh/ganglion/internal/lib/priority"
	"github.com/ganglion-mesh/ganglion/internal/lib/resident"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Process holds the environment, the log output and the version that the agent's commands use.
type Process struct {
	Getenv  func(string) string
	Log     io.Writer
	Version string // the version of this ganglion binary
}

// AgentCommand returns the command that runs an agent.
func AgentCommand(p Process) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "agent [--config F]", Short: "Run this host's agent in the foreground (what systemd runs)",
		Long: `Runs the agent of this host until it gets a signal to stop. Its copies outlive it.

Every setting is a key of the configuration file (data_dir), a flag
(--data-dir) and an environment variable (GANGLION_DATA_DIR). A flag overrides
the environment, which overrides the file.`,
	}
	addSettingFlags(cmd, &file)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := agentConfig(p, cmd, file)
		if err != nil {
			return api.Invalid(err)
		}
		return runAgent(cmd.Context(), cfg)
	}
	return cmd
}

// addSettingFlags adds --config and a flag for each setting of the agent.
func addSettingFlags(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "config", defaultConfig, "configuration file; the default one may be absent")
	for _, s := range knownSettings {
		cmd.Flags().String(s.flagName(), "", s.usage)
		if s.kind == kindBool {
			cmd.Flags().Lookup(s.flagName()).NoOptDefVal = "true"
		}
	}
}

// ReleaseUnitsCommand returns the hidden command release-units, which cleans up the host when ganglion is uninstalled. It lifts the
// resource limits that the agent put on systemd units, and removes the service addresses. The deb or rpm runs it after
// stopping the agent.
func ReleaseUnitsCommand(p Process) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "release-units", Hidden: true, Short: "End the throttles of systemd's units, and remove service addresses",
	}
	addSettingFlags(cmd, &file)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := agentConfig(p, cmd, file)
		if err != nil {
			return api.Invalid(err)
		}
		return agent.ReleaseUnits(cmd.Context(), cfg)
	}
	return cmd
}

// agentConfig builds the agent's configuration from the file, the environment and the flags. Each overrides those before
// it.
func agentConfig(p Process, cmd *cobra.Command, file string) (agent.Config, error) {
	inFile, err := readConfigFile(file, cmd.Flags().Changed("config"))
	if err != nil {
		return agent.Config{}, err
	}
	inEnv, err := readEnvSettings(p.Getenv)
	if err != nil {
		return agent.Config{}, err
	}

	flags := settingValues{}
	for _, s := range knownSettings {
		f := cmd.Flags().Lookup(s.flagName())
		if !f.Changed {
			continue
		}
		if flags[s.key], err = s.parseValue(f.Value.String(), "--"+s.flagName()); err != nil {
			return agent.Config{}, err
		}
	}

	all := inFile.overriddenBy(inEnv).overriddenBy(flags)
	cfg, err := all.toAgentConfig()
	if err == nil {
		hidden.In(&cfg).Lease, err = parseTestLease(p.Getenv("GANGLION_TEST_LEASE"))
	}
	cfg.HostRoot = p.Getenv("GANGLION_HOST_ROOT") // set by the systemd unit, because /etc is read-only in the unit's own view
	cfg.Version, cfg.Built = p.Version, builtAt(debug.ReadBuildInfo())
	cfg.Logger = slog.New(logHandler(p))
	return cfg, err
}

// parseTestLease parses GANGLION_TEST_LEASE, with which tests shorten the leases of singleton apps. A value such as
// "1s,300ms,2s" sets the fields Hold, Kill and Grace. This is deliberately not a user setting: all hosts must agree on it,
// and short leases expire needlessly on a busy host.
func parseTestLease(text string) (state.Timers, error) {
	var t state.Timers
	if text == "" {
		return t, nil
	}

	parts := strings.Split(text, ",")
	if len(parts) != 3 {
		return t, fmt.Errorf("GANGLION_TEST_LEASE = %q: want three durations", text)
	}
	for i, d := range []*time.Duration{&t.Hold, &t.Kill, &t.Grace} {
		var err error
		if *d, err = time.ParseDuration(parts[i]); err != nil {
			return t, fmt.Errorf("GANGLION_TEST_LEASE: %w", err)
		}
	}
	return t, nil
}

// toAgentConfig converts settings to an agent.Config. Absent settings keep the agent's defaults.
func (v settingValues) toAgentConfig() (agent.Config, error) {
	cfg := agent.Config{
		Name: v["name"].text, DataDir: v["data_dir"].text, Socket: v["socket"].text,
		Bind: v["bind"].text, Advertise: v["advertise"].text,
		Init: v["init"].on, Seeds: v["seeds"].list, TokenFile: v["token_file"].text,
		Labels: v["labels"].pairs, Voter: v["voter"].text, Driver: v["driver"].text,
		Services: v["services"].text, DNS: v["dns"].text, Firewall: v["firewall"].text,
		AllowReboot: v["allow_reboot"].on, AllowUpgrade: v["allow_upgrade"].on,
		AllowRun: v["allow_run"].on, ReflexUnits: v["reflex_units"].list, LocalRepairs: v["local_repairs"].list, HostPaths: v["host_paths"].list,
		ReflexAddresses: v["reflex_addresses"].pairs,
		NATSCA:          v["nats_ca"].text, NATSCreds: v["nats_creds"].text, NATSStream: v["nats_stream"].on,
	}

	blocks, isSet := v["allow_host_blocks"]
	if cfg.AllowHostBlocks, cfg.HostBlocksOnJoin = blocks.on, !isSet; blocks.on || !isSet {
		cfg.OwnKeys = slices.Sorted(maps.Keys(v))
	}
	if addr := v["http"].text; addr != "off" {
		cfg.HTTP = addr
	}

	var err error
	if cfg.Ports, err = parsePorts(v["ports"]); err != nil {
		return cfg, err
	}
	if r, ok := v["port_range"]; ok {
		if cfg.PortRange, err = parsePortRange(r); err != nil {
			return cfg, err
		}
	}

	if cfg.ArtifactCache, err = parseSize(v["artifact_cache"]); err != nil {
		return cfg, err
	}
	if cfg.ArtifactRate, err = parseSize(v["artifact_rate"]); err != nil {
		return cfg, err
	}
	if cfg.NATSStreamBounds.Bytes, err = parseSize(v["nats_stream_size"]); err != nil {
		return cfg, err
	}
	if age := v["nats_stream_age"]; age.text != "" {
		if cfg.NATSStreamBounds.Age, err = intent.ParseDuration(age.text); err != nil || cfg.NATSStreamBounds.Age <= 0 {
			return cfg, fmt.Errorf("%s: %q: want a duration such as 12h or 7d", age.origin, age.text)
		}
	}
	cfg.NATS, err = parseNATS(v["nats"])
	return cfg, err
}

// minUnitlessSize is the smallest size that may be written without a unit. A smaller number was probably not meant as
// bytes.
const minUnitlessSize = 64 << 10

// parseSize parses a size setting such as 10GiB. It returns 0 if the setting is absent.
func parseSize(v settingValue) (int64, error) {
	if v.text == "" {
		return 0, nil
	}
	var b intent.Bytes
	if err := b.UnmarshalText([]byte(v.text)); err != nil || b == 0 {
		return 0, fmt.Errorf("%s: %q: want a size such as 500MiB or 10GiB", v.origin, v.text)
	}
	if n, err := strconv.ParseFloat(strings.TrimSpace(v.text), 64); err == nil && n < minUnitlessSize {
		return 0, fmt.Errorf("%s: %s is a number of bytes; write a unit, as in \"%[2]sMiB\"", v.origin, v.text)
	}
	return int64(b), nil
}

func parsePorts(v settingValue) (agent.Ports, error) {
	p := agent.DefaultPorts()
	field := map[string]*int{"gossip": &p.Gossip, "mesh": &p.Mesh, "nats": &p.NATS, "nats_cluster": &p.NATSCluster}
	for _, name := range slices.Sorted(maps.Keys(v.pairs)) {
		to, ok := field[name]
		if !ok {
			return p, fmt.Errorf("%s: ports: unknown port %q; known are gossip, mesh, nats and nats_cluster", v.origin, name)
		}
		n, err := strconv.ParseUint(v.pairs[name], 10, 16)
		if err != nil {
			return p, fmt.Errorf("%s: ports: %s = %q: want 0 to 65535", v.origin, name, v.pairs[name])
		}
		*to = int(n)
	}
	return p, nil
}

func parsePortRange(v settingValue) ([2]int, error) {
	first, last, _ := strings.Cut(v.text, "-")
	lo, err1 := strconv.ParseUint(strings.TrimSpace(first), 10, 16)
	hi, err2 := strconv.ParseUint(strings.TrimSpace(last), 10, 16)
	if err1 != nil || err2 != nil || lo == 0 || lo > hi {
		return [2]int{}, fmt.Errorf("%s: port_range %q: want FIRST-LAST, such as 20000-29999", v.origin, v.text)
	}
	return [2]int{int(lo), int(hi)}, nil
}

func parseNATS(v settingValue) ([]string, error) {
	if len(v.list) == 1 && v.list[0] == "embedded" {
		return nil, nil
	}
	for _, u := range v.list {
		if !strings.HasPrefix(u, "nats://") && !strings.HasPrefix(u, "tls://") {
			return nil, fmt.Errorf("%s: nats: %q: want embedded, or nats://HOST:PORT of existing servers", v.origin, passwords.PublicURL(u))
		}
	}
	return v.list, nil
}

// runAgent runs the agent until ctx ends or the agent fails. It restarts the agent in this process after a change of
// identity or settings, and after the host has left its mesh. After leaving, the agent waits for init or join: it does not
// create or join a mesh by itself again.
func runAgent(ctx context.Context, cfg agent.Config) error {
	if err := errors.Join(priority.Raise(), priority.RelaxTimers()); err != nil {
		cfg.Logger.Debug("the agent runs at ordinary priority", "error", err)
	}
	defer time.AfterFunc(typicalStartupTime, resident.UnmapProgram).Stop()

	var background sync.WaitGroup
	defer background.Wait() // wait, so that systemd is notified before the process exits
	ending, stop := context.WithCancel(ctx)
	defer stop()
	background.Go(func() {
		<-ending.Done()
		sdNotify(cfg.Logger, daemon.SdNotifyStopping)
	})
	background.Go(func() {
		if err := idle.LimitProcessors(ending); err != nil {
			cfg.Logger.Debug("an idle agent keeps all processors", "error", err)
		}
	})

	for {
		err := runAgentOnce(ctx, cfg)
		if (errors.Is(err, agent.ErrIdentity) || errors.Is(err, agent.ErrSettings)) && ctx.Err() == nil {
			// Ping systemd's watchdog here. During a series of quick restarts, the regular ping would never be sent.
			sdNotify(cfg.Logger, daemon.SdNotifyWatchdog)
			continue
		}
		if !errors.Is(err, agent.ErrLeft) || ctx.Err() != nil {
			return err
		}
		cfg.Logger.Info("left the mesh; waiting for ganglion init or ganglion join")
		cfg.AwaitOperator = true
	}
}

// typicalStartupTime is how long an agent usually takes to start and join.
const typicalStartupTime = 10 * time.Second

// openAgent creates the agent. If the disk of data_dir is not mounted yet, it waits, and extends systemd's start timeout.
func openAgent(ctx context.Context, cfg agent.Config) (*agent.Agent, error) {
	for logged := false; ; logged = true {
		a, err := agent.New(cfg)
		if !errors.Is(err, agent.ErrNotMounted) {
			return a, err
		}
		if !logged {
			cfg.Logger.Warn("waiting for the disk", "error", err)
		}
		sdNotify(cfg.Logger, "EXTEND_TIMEOUT_USEC=10000000")
		if !sleep.For(ctx, time.Second) {
			return nil, err
		}
	}
}

func runAgentOnce(ctx context.Context, cfg agent.Config) error {
	a, err := openAgent(ctx, cfg)
	if err != nil {
		if errors.Is(err, agent.ErrConfig) {
			return api.Invalid(err)
		}
		return err
	}

	if err := a.RecordCrashes(); err != nil {
		cfg.Logger.Debug("a crash will only be in the log", "error", err)
	}

	var notifying sync.WaitGroup
	defer notifying.Wait()
	notifyCtx, stop := context.WithCancel(ctx)
	defer stop()
	notifying.Go(func() { notifySystemd(notifyCtx, cfg, a.Ready()) })
	return a.Run(ctx)
}
