package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/process"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
)

// hostDriver is the driver of this host with its stores and capabilities.
type hostDriver struct {
	name          string
	driver        workload.Driver
	outputs       *output.Store // nil: the driver keeps no output files
	canSwitchUser bool          // whether copies can run as other users
	emulates      bool          // the kernel runs the programs of other architectures too
	imageArch     string        // the architecture of the images that the host can run; empty if it runs none
	appsDir       string        // parent of the copies' directories (<app>/<n>); empty means data_dir/apps
	removed       *removed.Store
	dirs          workload.Dirs
	run           func(ctx context.Context) error
	close         func() error

	setNeighbours func(container.HostsEntriesFunc)
}

// processOrSystemdDriver is the common interface of the process and systemd drivers.
type processOrSystemdDriver interface {
	workload.Driver
	workload.Dirs
	Run(ctx context.Context) error
	Close() error
	Output() *output.Store
	AppsDir() string
	Removed() *removed.Store
	SetNeighbours(container.HostsEntriesFunc)
}

// openDriver opens the configured driver. auto means systemd if that is PID 1 and the agent is
// root, else process.
func openDriver(cfg *Config) (hostDriver, error) {
	if d := cfg.seams().Driver; d != nil {
		apps := filepath.Join(cfg.DataDir, dirApps)
		kept := removed.Open(apps)
		dirs, ok := d.(workload.Dirs)
		if !ok {
			dirs = volumes.DefaultDirLayout{Apps: apps, Removed: kept}
		}
		return hostDriver{
			name: "test", driver: d, canSwitchUser: true, imageArch: cfg.seams().Architecture(), run: waitForContextEnd, close: func() error { return nil },
			removed: kept, dirs: dirs, setNeighbours: func(container.HostsEntriesFunc) {},
		}, nil
	}

	root := os.Getuid() == 0
	name := cfg.Driver
	if name == "auto" {
		name = "process"
		if root && isPID1Systemd() {
			name = "systemd"
		}
	}

	var d processOrSystemdDriver
	var err error
	if name == "systemd" {
		d, err = openSystemd(cfg)
	} else {
		d, err = process.New(process.Config{
			Dir: cfg.DataDir, Host: cfg.Name, Keeper: cfg.helpers.command(keeper.Command), Collector: cfg.Collector,
			Guard: cfg.helpers.command(pauses.Command), InUse: dataDirInUse, Main: cfg.Socket == defaultSocket, Logger: cfg.Logger,
		})
	}
	if err != nil {
		return hostDriver{}, fmt.Errorf("open %s driver: %w", name, err)
	}

	h := hostDriver{
		name: name, driver: d, outputs: d.Output(), canSwitchUser: root, appsDir: d.AppsDir(), removed: d.Removed(), dirs: d, run: d.Run, close: d.Close,
		setNeighbours: d.SetNeighbours, emulates: program.HasEmulator(),
	}
	if container.Available() == nil {
		h.imageArch = runtime.GOARCH
	}
	return h, nil
}

// sandboxSupport returns which settings of a sandbox the driver can enforce, or nil if it does not know yet.
func (h hostDriver) sandboxSupport() *hardening.Support {
	if d, ok := h.driver.(workload.Sandboxer); ok {
		return d.SandboxSupport()
	}
	return &hardening.Support{}
}

func openSystemd(cfg *Config) (processOrSystemdDriver, error) {
	if !isPID1Systemd() {
		return nil, errors.New("PID 1 of this host is not systemd; set driver to process")
	}
	return systemd.New(systemd.Config{
		Dir: cfg.DataDir, Host: cfg.Name, Keeper: cfg.helpers.command(keeper.Command), Launcher: cfg.helpers.command(container.Command),
		Guard: cfg.helpers.command(pauses.Command), Collector: cfg.Collector, InUse: dataDirInUse, Main: cfg.Socket == defaultSocket, Logger: cfg.Logger,
	})
}

func waitForContextEnd(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// isPID1Systemd reports whether systemd is PID 1 of this host. It checks like sd_booted(3), and also rules out the
// systemd of an outer namespace.
func isPID1Systemd() bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false
	}
	comm, err := os.ReadFile("/proc/1/comm")
	return err == nil && strings.TrimSpace(string(comm)) == "systemd"
}

// appDirs returns the parent directories of the copies' directories, which are named <app>/<n> below them.
func appDirs(st *store, host hostDriver) []string {
	dirs := []string{st.path(dirApps)}
	if host.appsDir != "" && !slices.Contains(dirs, host.appsDir) {
		dirs = append(dirs, host.appsDir)
	}
	return dirs
}
