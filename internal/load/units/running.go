package units

import (
	"bytes"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
)

// Process is a process of this machine that may write to a directory.
type Process struct {
	PID  int
	Unit string // the service that it belongs to; empty if there is none
}

// FindWriter returns a process that may write to dir. It has a file of dir open, has dir as its state directory, or belongs
// to a service whose name converts to one of the apps. Only root sees the processes of other users.
func FindWriter(dir string, apps []string) (Process, bool) {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Process{}, false
	}
	entries, _ := os.ReadDir("/proc") // other systems have neither /proc nor units

	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		proc := "/proc/" + e.Name()
		unit := serviceOfProcess(proc)
		named := unit != "" && slices.Contains(apps, AppName(unit))
		if named || (hasStateDirectory(proc, dir) || hasOpenFileIn(proc, resolved)) && !seesOtherDirectory(proc, resolved) {
			return Process{pid, unit}, true
		}
	}
	return Process{}, false
}

// serviceOfProcess returns the service in whose control group a process runs, or "".
func serviceOfProcess(proc string) string {
	groups, _ := os.ReadFile(proc + "/cgroup") // the process may have ended
	for line := range strings.Lines(string(groups)) {
		for _, name := range slices.Backward(strings.Split(strings.TrimSpace(line), "/")) {
			if path.Ext(name) == ".service" {
				return name
			}
		}
	}
	return ""
}

func hasStateDirectory(proc, dir string) bool {
	environ, _ := os.ReadFile(proc + "/environ") // as in serviceOfProcess
	for variable := range bytes.SplitSeq(environ, []byte{0}) {
		if list, ok := bytes.CutPrefix(variable, []byte("STATE_DIRECTORY=")); ok {
			return slices.Contains(filepath.SplitList(string(list)), dir)
		}
	}
	return false
}

func hasOpenFileIn(proc, dir string) bool {
	files, _ := os.ReadDir(proc + "/fd") // as in serviceOfProcess
	return slices.ContainsFunc(files, func(f os.DirEntry) bool {
		target, err := os.Readlink(proc + "/fd/" + f.Name())
		return err == nil && target != dir && pathtree.Within(target, dir)
	})
}

// seesOtherDirectory reports whether a process has something else mounted at dir, as a copy with a volume has.
func seesOtherDirectory(proc, dir string) bool {
	ours, ourErr := os.Stat(dir)
	theirs, theirErr := os.Stat(proc + "/root" + dir)
	return ourErr == nil && theirErr == nil && !os.SameFile(ours, theirs)
}

// Enabled returns the services and timers of this machine that start at boot, and whose names convert to one of the apps.
func Enabled(apps []string) (names []string) {
	links, _ := filepath.Glob("/etc/systemd/system/*.wants/*") // the pattern is valid
	for _, link := range links {
		name := filepath.Base(link)
		if isUnitName(name) && slices.Contains(apps, AppName(name)) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
