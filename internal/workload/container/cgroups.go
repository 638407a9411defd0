//go:build linux

package container

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
)

const cgroupDir = "/sys/fs/cgroup"

// hasOnlyCgroupV2 reports whether the host uses only cgroup v2. On such a host, /sys/fs/cgroup is mounted anew at each start
// of a container. Drivers recreate the cgroup after a kill, so an older mount would show a deleted cgroup.
func hasOnlyCgroupV2() bool {
	var top unix.Statfs_t
	return unix.Statfs(cgroupDir, &top) == nil && top.Type == unix.CGROUP2_SUPER_MAGIC
}

// cloneCgroupsV1 prepares bind mounts of the copy's v1 cgroups, from which language runtimes read their CPU and memory
// limits. The cgroups are given as their cgroup.procs files. For a controller without one, the calling process's cgroup is
// used. Bind mounts are used for speed: mounting a new cgroup file system takes milliseconds.
func (m *detachedMounts) cloneCgroupsV1(p *Plan, procsFiles []string) error {
	if !p.OwnCgroup || hasOnlyCgroupV2() {
		return nil
	}
	selfCgroups, _ := os.ReadFile("/proc/self/cgroup") // the file is missing on a kernel without cgroups
	for controllers, path := range procfs.CgroupLines(string(selfCgroups)) {
		names := strings.Split(controllers, ",")
		top, err := filepath.EvalSymlinks(filepath.Join(cgroupDir, names[0]))
		if err != nil || !slices.ContainsFunc(names, func(c string) bool { return slices.Contains([]string{"memory", "cpu", "cpuacct", "cpuset", "pids"}, c) }) {
			continue
		}

		dir := filepath.Join(top, path)
		if i := slices.IndexFunc(procsFiles, func(file string) bool { return strings.HasPrefix(file, top+"/") }); i >= 0 {
			dir = filepath.Dir(procsFiles[i])
		} else if _, err := os.Stat(dir); err != nil { // if the host is itself a container, its cgroup is the root of the mount
			dir = top
		}
		if err := m.clone(unix.AT_FDCWD, dir, 0, detachedMount{path: filepath.Join(cgroupDir, controllers), flags: p.sysfsMountFlags()}); err != nil {
			return err
		}
	}
	return nil
}

// attachCgroups sets up /sys/fs/cgroup in the container, beginning with a tmpfs. With cgroup v1, it attaches the copy's
// cgroups there, and adds symlinks such as cpu -> cpu,cpuacct. With v2, the tmpfs stays empty, and the copy's cgroup is
// mounted on it later. The kernel would refuse that mount directly on top of the host's cgroup2 mount.
func (m *detachedMounts) attachCgroups(p *Plan) error {
	if covers := p.OwnCgroup && hasOnlyCgroupV2(); len(*m) == 0 && !covers {
		return nil
	}
	if err := mount("tmpfs", cgroupDir, "tmpfs", inertMountFlags, "mode=755"); err != nil {
		return err
	}
	errs := []error{m.attach(nil)}
	for _, d := range *m {
		controllers := filepath.Base(d.path)
		for name := range strings.SplitSeq(controllers, ",") {
			if name != controllers {
				errs = append(errs, os.Symlink(controllers, filepath.Join(cgroupDir, name)))
			}
		}
	}
	return errors.Join(append(errs, mount("", cgroupDir, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|inertMountFlags, ""))...)
}

// addCgroupV1JoinSyscalls adds the system calls that put a process into v1 cgroups, given as their cgroup.procs files. The caller
// closes the returned files after the start. A failure is ignored here, because program.MoveToV1Cgroups tries again and reports
// it.
func addCgroupV1JoinSyscalls(s *spawn.Script, procsFiles []string) (files []*os.File) {
	if len(procsFiles) > 0 {
		resetPriority(s) // a cgroup of the cpu controller refuses a real-time process
	}
	for _, path := range procsFiles {
		// use "tasks", not cgroup.procs: moving a single thread takes no global lock
		if f, err := os.OpenFile(filepath.Join(filepath.Dir(path), "tasks"), os.O_WRONLY, 0); err == nil {
			files = append(files, f)
			s.Add("join a control group", unix.SYS_WRITE, f.Fd(), "0", 1).Tolerate(unix.EINVAL, unix.ENODEV, unix.EACCES)
		}
	}
	return files
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}
