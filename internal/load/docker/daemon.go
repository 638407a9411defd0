package docker

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// AwaitsSocketActivation reports whether Docker's socket listens on this machine while no daemon runs. Any request would then make
// systemd start the daemon, and with it the containers that have restart: always.
func AwaitsSocketActivation(lookupEnv func(string) (string, bool)) bool {
	host, _ := lookupEnv("DOCKER_HOST")
	context, _ := lookupEnv("DOCKER_CONTEXT")
	socket, local := strings.CutPrefix(cmp.Or(host, "unix:///run/docker.sock"), "unix://")
	if info, err := os.Lstat(socket); !local || cmp.Or(context, "default") != "default" || err != nil || info.Mode().Type() != fs.ModeSocket {
		return false
	}

	names, _ := filepath.Glob("/proc/[0-9]*/comm") // the pattern is valid; only Linux has matches
	for _, file := range names {
		if name, _ := os.ReadFile(file); string(name) == "dockerd\n" { // errors are ignored, because the process may have exited
			return false
		}
	}
	return len(names) > 0
}
