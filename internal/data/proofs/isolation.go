//go:build linux

package proofs

import (
	"cmp"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/scratchcopy"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
)

// whyNothingRuns returns why a proof must only compare the files. It returns "" if the proof may start a scratch copy,
// which runs the app or, with verify.files_only, only the command.
func (t *Prover) whyNothingRuns(order state.ProofOrder) string {
	app, verify := order.Assignment.Spec, order.Backup.Verify
	if scratchcopy.TestsFiles(verify) {
		return cmp.Or(scratchcopy.WhyCommandCannotRun(app, verify), t.whyHostCannotIsolate(scratchcopy.ForFileTest(app)))
	}
	if why := whyAppIsNotStarted(order); why != "" {
		return why
	}
	return t.whyHostCannotIsolate(app)
}

// whyAppIsNotStarted returns the reason in an app's declaration for which a proof does not start the app, or "".
func whyAppIsNotStarted(order state.ProofOrder) string {
	return cmp.Or(order.FilesOnly, scratchcopy.WhyAppIsNotStarted(order.Assignment.Spec, order.Backup.Verify))
}

// whyHostCannotIsolate returns why this host cannot run a scratch copy of an app, or "".
func (t *Prover) whyHostCannotIsolate(app intent.App) string {
	if err := container.Available(); err != nil {
		return "the host of the proof cannot isolate it: " + err.Error()
	}
	if socket := container.FindSocketInSystemDirs(); app.Run.Image == "" && socket != "" {
		return "it could reach the socket " + socket
	}
	for _, path := range slices.Sorted(maps.Keys(app.Mounts)) {
		bind, present, err := t.cfg.HostPath(app.Mounts[path])
		if err != nil {
			return "the host of the proof lacks its mount: " + err.Error()
		}
		if present && (inRuntimeDir(bind.HostPath()) || !hasOnlyPlainFiles(bind.HostPath())) {
			return "its mount " + path + " may have a socket, a pipe or a device"
		}
	}
	if path := missingMountPoint(app); path != "" {
		return "the host of the proof lacks " + path
	}
	return ""
}

// inRuntimeDir reports whether a resolved path is /tmp or lies in /run, where servers create their sockets at each start.
func inRuntimeDir(path string) bool {
	return path == "/tmp" || strings.HasPrefix(path+"/", "/run/")
}

// missingMountPoint returns a path at which the app mounts something but which does not exist on this host, or "". This
// matters only for an app without an image. Its proof uses a read-only view of the host's directories as the root
// file system, so mount points cannot be created there.
func missingMountPoint(app intent.App) string {
	if app.Run.Image != "" {
		return ""
	}
	paths := slices.AppendSeq(slices.Collect(maps.Keys(app.Mounts)), maps.Keys(app.Files))
	for _, v := range app.Volumes {
		paths = append(paths, v.Path)
	}
	slices.Sort(paths)
	for _, path := range paths {
		if _, err := os.Stat(path); err != nil && filepath.IsAbs(path) && container.IsInSystemDirs(path) {
			return path
		}
	}
	return ""
}

// hasOnlyPlainFiles reports whether a tree is small and has only files, directories and symbolic links. A program can write
// to sockets, pipes and devices even through a read-only mount.
func hasOnlyPlainFiles(top string) bool {
	const maxEntries = 10_000
	top, err := filepath.EvalSymlinks(top)
	seen := 0
	return err == nil && filepath.WalkDir(top, func(_ string, e fs.DirEntry, err error) error {
		if seen++; err == nil && (seen > maxEntries || e.Type()&^(fs.ModeDir|fs.ModeSymlink) != 0) {
			return fs.ErrInvalid
		}
		return err
	}) == nil
}
