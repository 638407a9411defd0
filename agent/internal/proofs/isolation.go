//go:build linux

package proofs

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/container"
)

// whyAppCannotBeTested returns the reason why a restore test must only verify the files, without starting the app. It
// returns "" if the app may be started.
func (t *RestoreTester) whyAppCannotBeTested(test topology.ProofOrder) string {
	app := test.Assignment.Spec
	if v := test.Backup.Verify; v != nil && v.FilesOnly {
		return "verify.files_only is set"
	}
	if why := whyCannotIsolate(app); why != "" {
		return why
	}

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
// matters only for an app without an image. Its restore test uses a read-only view of the host's directories as the root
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

// confinedCapabilities are the Linux capabilities that give a process no way out of its container.
var confinedCapabilities = []string{
	"CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "IPC_LOCK", "KILL", "NET_ADMIN", "NET_BIND_SERVICE", "NET_RAW", "SETGID", "SETUID", "SYS_NICE", "SYS_RESOURCE",
}

// whyCannotIsolate returns why the app, as declared, cannot run alone in a sandbox for a restore test. It returns "" if it
// can.
func whyCannotIsolate(app intent.App) string {
	run := app.Run
	unconfined := slices.ContainsFunc(run.Capabilities, func(name string) bool {
		return !slices.Contains(confinedCapabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
	})
	switch {
	case app.Once || app.Schedule != "":
		return "it is a job"
	case app.HasPeers():
		return "it needs its peers"
	case len(app.After) > 0 || len(app.References()) > 0 || run.NetworkApp() != "":
		return "it needs other apps"
	case slices.ContainsFunc(slices.Collect(maps.Values(app.Volumes)), func(v intent.Volume) bool { return v.From != "" }):
		return "it needs a volume of another app"
	case run.Privileged || run.PID == intent.PIDHost || len(run.Devices) > 0 || unconfined:
		return "it has rights on its host"
	case run.Image != "":
		return ""
	}

	for _, path := range []string{run.Command[0], run.Dir} {
		inVolume := slices.ContainsFunc(slices.Collect(maps.Values(app.Volumes)), func(v intent.Volume) bool {
			return v.Path != "" && strings.HasPrefix(path+"/", v.Path+"/")
		})
		if filepath.IsAbs(path) && !container.IsInSystemDirs(path) && !inVolume {
			return "it needs " + path + ", and a scratch copy sees only /usr, /etc and /opt of its host"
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
