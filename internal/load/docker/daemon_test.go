package docker

import (
	"net"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestSocketActivatedDockerIsDetectedAsAsleep(t *testing.T) {
	tiertest.Heavy(t, "runs pgrep")
	socket := filepath.Join(t.TempDir(), "docker.sock")
	sleeps := func(host string) bool {
		return AwaitsSocketActivation(func(key string) (string, bool) { return map[string]string{"DOCKER_HOST": host}[key], true })
	}
	if sleeps("unix://"+socket) || sleeps("ssh://builder") {
		t.Error("there is no local socket to wake it")
	}

	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	daemonRuns := exec.Command("pgrep", "-x", "dockerd").Run() == nil
	if got := sleeps("unix://" + socket); got != (runtime.GOOS == "linux" && !daemonRuns) {
		t.Errorf("it sleeps: %t", got)
	}
}
