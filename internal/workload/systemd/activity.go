//go:build linux

package systemd

import (
	"bytes"
	"os"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// ReadActivity implements workload.ActivityReader. It does not call PID 1.
func (d *Driver) ReadActivity(inst workload.Instance) (workload.Activity, error) {
	paths, _ := os.ReadFile("/proc/" + strconv.Itoa(inst.Pid) + "/cgroup")
	dir := ""
	if group := procfs.ParseCgroupPaths(string(paths)).V2(); strings.Contains(group, "/"+copySlice+"/") {
		dir = cgroupDir(group)
	}
	return program.ReadActivity(inst, dir, isLauncher)
}

// isLauncher reports whether a command line is that of the shell of wrapInShell, or of systemd preparing a process. PID 1
// announces a restarted process before its exec.
func isLauncher(cmdline []byte) bool {
	name, _, _ := bytes.Cut(cmdline, []byte{0})
	return bytes.HasPrefix(cmdline, []byte("/bin/sh\x00-c\x00"+shellWrapperPrefix)) ||
		bytes.HasPrefix(name, []byte("(")) || bytes.HasSuffix(name, []byte("systemd-executor"))
}
