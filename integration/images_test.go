package integration

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/imagelife"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestImagesRunThroughTheirLifecycleWithTheProcessDriver takes container images through their life with the process driver.
func TestImagesRunThroughTheirLifecycleWithTheProcessDriver(t *testing.T) {
	t.Parallel()
	for _, names := range imagelife.Batches() {
		t.Run(strings.Join(names, ","), func(t *testing.T) {
			r := rig.New(t, 2)
			worker := r.Hosts[1]
			worker.Binary = filepath.Join(worker.Dir, "ganglion")
			imagelife.Install(t, rig.Binary(t), worker.Binary)
			r.Start()
			imagelife.Run(t, imagelife.Mesh{
				Leader: imageHost(r.Hosts[0]), Worker: imageHost(worker),
				KillAgent: worker.Kill,
				UpgradeAgent: func() {
					imagelife.Install(t, rig.Binary(t), worker.Binary)
					worker.StartAgent()
				},
				Crash: worker.Crash,
				Boot: func() {
					worker.Reboot()
					worker.StartAgent()
				},
			}, names)
		})
	}
}

func imageHost(h *rig.Host) imagelife.Host {
	return imagelife.Host{
		Name: h.Name, Netns: filepath.Base(h.Netns()), DataDir: h.DataDir(), Dir: h.Dir, AgentPid: h.Pid,
		Path: func(path string) string { return path },
		Command: func(ctx context.Context, argv ...string) *exec.Cmd {
			return commandOn(ctx, h, argv...)
		},
	}
}

// commandOn prepares a command in the network of a host. Its environment has the host's ganglion
// and agent, and no login or proxy of the user who runs the test.
func commandOn(ctx context.Context, h *rig.Host, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + h.Netns(), "--"}, argv...)...)
	cmd.Env = []string{"PATH=" + filepath.Dir(h.Binary) + ":" + os.Getenv("PATH"), "HOME=" + h.Dir, "GANGLION_ADDR=unix:" + h.Socket()}
	return cmd
}
