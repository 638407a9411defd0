package container

import (
	"context"
	"io/fs"
	"log/slog"

	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use WrapStartError.
func Explain(id workload.CopyID, err error) error { return WrapStartError(id, err) }

// Deprecated: Use ReadLaunchError.
func Fault(launchFile string) error { return ReadLaunchError(launchFile) }

// Deprecated: Use KeepResolverFilesUpdated.
func (h *Host) FollowNames(ctx context.Context, log *slog.Logger) {
	h.KeepResolverFilesUpdated(ctx, log)
}

// Deprecated: Use ResolverSettings.
type Names = ResolverSettings

// Deprecated: Use InitProcess.
func (n *Namespace) Init() *Init { return n.InitProcess() }

// Deprecated: Use HostsEntriesFunc.
type Neighbours = HostsEntriesFunc

// Deprecated: Use CopyDirs.
type Places = CopyDirs

// Deprecated: Use ExecInContainer.
func (p *Plan) Enter(mainProcess workload.Instance, proc Process) (pid, pidfd int, err error) {
	return p.ExecInContainer(mainProcess, proc)
}

// Deprecated: Use StatBindSources.
func (p *Plan) Sources() (files []fs.FileInfo) { return p.StatBindSources() }
