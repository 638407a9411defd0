//go:build linux

package systemd

import (
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// settingsProps returns the properties for the umask and the limits of a copy and its checks.
func settingsProps(s workload.Settings) []property {
	props := []property{prop("UMask", uint32(s.UmaskBits()))}
	if s.OpenFiles > 0 {
		props = append(props, prop("LimitNOFILE", uint64(s.OpenFiles)), prop("LimitNOFILESoft", uint64(s.OpenFiles)))
	}
	if s.WritableFiles != "" {
		props = append(props, prop("ReadWritePaths", []string{s.WritableFiles}))
	}
	if s.NoCore {
		props = append(props, prop("LimitCORE", uint64(workload.NoCoreLimit)), prop("LimitCORESoft", uint64(workload.NoCoreLimit)))
	}
	return props
}

// capabilities returns the capabilities of a copy that is not root.
func capabilities(s workload.Settings) uint64 {
	if program.DropUnsupportedSettings(s).LowPorts {
		return 1 << unix.CAP_NET_BIND_SERVICE
	}
	return 0
}

// runtimeDirProps returns the properties that give a copy's unit its runtime directory. PID 1 removes the directory at each
// exit. RuntimeDirectoryPreserve= is not used, because it would move a dynamic user's directory to /run/private, where no
// other user can reach its sockets.
func runtimeDirProps(s workload.Settings) []property {
	if s.RuntimeDir == "" {
		return nil
	}
	return []property{prop("RuntimeDirectory", []string{s.RuntimeDir}), prop("RuntimeDirectoryMode", uint32(0o755))}
}

// joinRuntimeDirProps returns the properties that let a health check's unit write to the copy's runtime directory. It uses
// ReadWritePaths= rather than RuntimeDirectory=, which would make systemd delete the directory when the check ends.
func joinRuntimeDirProps(spec workload.Spec) []property {
	if spec.Settings.RuntimeDir == "" || spec.User != "" && spec.Sandbox == nil { // nothing is read-only for a named user without a sandbox
		return nil
	}
	return []property{prop("ReadWritePaths", []string{"-" + spec.Settings.RuntimePath()})}
}
