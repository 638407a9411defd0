//go:build linux

package program

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// CopyPaths lists where a copy's state and output belong under the agent's current data_dir. It is used to detect processes that
// still use an old location.
type CopyPaths struct {
	DataDir string // the agent's data_dir
	State   string // the copy's state directory, which it gets as STATE_DIR
	Output  string // the directory with its output files and pipes: DataDir/output/<app>/<n>
}

// DescribePathMismatch checks whether a copy's process still writes to old paths, because data_dir was moved or replaced by a backup.
// It returns a description of the mismatch, or "" if there is none. Output that the process has redirected itself is not a
// mismatch.
func (p CopyPaths) DescribePathMismatch(pid int) string {
	proc := "/proc/" + strconv.Itoa(pid)
	env, _ := ReadEnviron(pid)
	name := "STATE_DIR="
	if bytes.Contains(env, []byte(workload.StateDirVar+"=")) {
		name = workload.StateDirVar + "="
	}
	for kv := range bytes.SplitSeq(env, []byte{0}) {
		if dir, ok := strings.CutPrefix(string(kv), name); ok && !SameFile(dir, p.State) {
			return fmt.Sprintf("its STATE_DIR is %s, and no longer %s", dir, p.State)
		}
	}

	for _, open := range []string{proc + "/fd/1", proc + "/fd/2"} {
		link := descriptorPath(open)
		if path := filepath.Join(p.Output, filepath.Base(link)); p.dataDirOf(link) != "" && !SameFile(open, path) {
			return fmt.Sprintf("its output goes to %s, and no longer to %s", link, path)
		}
	}
	return ""
}

// DataDirOfStdout returns the data_dir that contains the log file or pipe to which the process's stdout points. This identifies the
// agent that started the process. The result is empty if stdout points elsewhere.
func (p CopyPaths) DataDirOfStdout(pid int) string {
	return p.dataDirOf(descriptorPath("/proc/" + strconv.Itoa(pid) + "/fd/1"))
}

// dataDirOf returns the data_dir part of the path of one of the copy's output files or pipes. It returns "" for any other
// path.
func (p CopyPaths) dataDirOf(path string) string {
	dir, ok := strings.CutSuffix(filepath.Dir(path), strings.TrimPrefix(p.Output, p.DataDir))
	if !ok {
		return ""
	}
	return dir
}

// descriptorPath returns the path by which a descriptor was opened, given its link in /proc.
func descriptorPath(fd string) string {
	link, _ := os.Readlink(fd)
	return strings.TrimSuffix(link, " (deleted)")
}

// SameFile reports whether two paths name one file.
func SameFile(a, b string) bool {
	if filepath.Clean(a) == filepath.Clean(b) {
		return true
	}
	x, err1 := os.Stat(a)
	y, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(x, y)
}

// BelongsToOtherAgent reports whether a process belongs to a different agent that uses the same data_dir path. That can happen when the
// other agent runs in a container on this host. It shows in a different PID namespace, or in a different directory at that
// path.
func BelongsToOtherAgent(pid int, dataDir string) bool {
	proc := "/proc/" + strconv.Itoa(pid)
	own, _ := os.Readlink("/proc/self/ns/pid")
	if ns, err := os.Readlink(proc + "/ns/pid"); err == nil && ns != own {
		return true
	}
	a, err1 := os.Stat(dataDir)
	b, err2 := os.Stat(proc + "/root" + dataDir)
	return err1 == nil && err2 == nil && !os.SameFile(a, b)
}
