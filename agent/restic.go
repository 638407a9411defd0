package agent

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// resticEvery is how long the result of checking for restic is cached.
const resticEvery = 30 * time.Second

// resticProbe checks whether restic is installed, and caches the result. The zero value is ready to use. It is not safe for
// concurrent use.
type resticProbe struct {
	found     bool
	checkedAt time.Time
}

func (p *resticProbe) isInstalled(now time.Time) bool {
	if p.checkedAt.IsZero() || now.Sub(p.checkedAt) >= resticEvery {
		p.found, p.checkedAt = restic.Installed(), now
	}
	return p.found
}

// watchResticVersion shows a host warning while this host needs restic and the installed version is too old. It asks for the
// version again only when the executable has changed.
func (m *meshMember) watchResticVersion(ctx context.Context) error {
	var asked os.FileInfo
	var version restic.Version
	for sleep.For(ctx, sleep.UntilNextTick(resticEvery)) {
		var file os.FileInfo
		if node := m.raft.Node(); len(m.assignments.Current().Targets) > 0 || node != nil && len(node.State().BackupTargets()) > 0 {
			path, _ := exec.LookPath("restic") // a missing restic is reported elsewhere: by ganglion apply and by each backup
			file, _ = os.Stat(path)
		}
		if file == nil {
			version = restic.Version{}
		} else if !os.SameFile(file, asked) || !file.ModTime().Equal(asked.ModTime()) {
			version = restic.InstalledVersion(ctx)
		}
		note := ""
		if asked = file; version.Old() {
			note = fmt.Sprintf("its restic %v is too old for backups; %s", version, restic.RemedyOld)
		}
		m.warnings.Set(troubles.HostFault, "restic", note)
	}
	return nil
}
