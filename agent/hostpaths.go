package agent

import (
	"io/fs"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/copies/hostpaths"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
)

// newHostPathsGuard returns the guard of host_paths. The guard forbids mounts of the directories that hold keys, secrets and
// the data of copies.
func (m *meshMember) newHostPathsGuard() *hostpaths.Guard {
	forbiddenDirs := map[string]fs.FileMode{m.cfg.DataDir: 0, "/etc/ganglion": 0, filepath.Dir(defaultSocket): 0}
	if m.driver.appsDir != "" {
		forbiddenDirs[m.driver.appsDir] = 0
	}
	if m.driver.name == "systemd" {
		forbiddenDirs["/var/lib/private"], forbiddenDirs[systemd.BindStagingDir] = 0o700, 0o700
	}
	if d, ok := m.driver.driver.(workload.SecretsDriver); ok && m.cfg.seams().Driver == nil {
		if dir, err := d.SecretFiles().Dir(workload.CopyID{App: "app"}); err == nil {
			// Forbid mounts of the directory tree that holds all secret files. The mode is used to create that directory if
			// it is missing.
			forbiddenDirs[filepath.Join(dir, "../../..")] = 0o755
		}
	}

	socket, _ := filepath.Abs(m.cfg.Socket) // the path is valid: the agent has already opened the socket
	return hostpaths.New(hostpaths.Config{
		Host: m.self.Name, Allowed: m.cfg.HostPaths, Settings: m.cfg.hostBlocks.settingsReport(0),
		Closed: forbiddenDirs, Socket: socket, Changed: func() { wakeup.Send(m.reportNow) },
	})
}

// sharedVolumes implements copies.Volumes.
type sharedVolumes struct {
	workload.Dirs
	*volumes.Manager
}
