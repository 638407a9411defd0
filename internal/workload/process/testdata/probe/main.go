//go:build linux

// Probe prints what a program in a container can observe, as lines of KEY=VALUE and then "end".
// Its arguments are a mode, and the host's namespaces. In the mode "crash" it leaves things behind
// and fails, and at its next start reports and waits. With "wait" it does only the latter, and with "exec" it only reports.
package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

var leftovers = []string{"/srv/left", "/tmp/left", "/run/left.pid", "/dev/left", "/dev/shm/left", "/dev/mqueue/left", "/cache/left"}

func say(key string, values ...any) {
	fmt.Printf("%s=%s\n", key, strings.Join(strings.Fields(fmt.Sprintln(values...)), " "))
}

func read(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return "unreadable"
	}
	return string(text)
}

func main() {
	if _, err := os.Stat(leftovers[0]); err != nil && os.Args[1] == "crash" {
		for _, path := range leftovers {
			_ = os.WriteFile(path, nil, 0o644)
		}
		_, _ = unix.SysvShmGet(7, 4096, unix.IPC_CREAT|0o600)
		if f, err := os.OpenFile("/etc/hosts", os.O_WRONLY|os.O_APPEND, 0); err == nil {
			fmt.Fprintln(f, "192.0.2.1 appended")
		}
		os.Exit(1)
	}
	for _, path := range leftovers {
		_, err := os.Stat(path)
		say("survives "+path, err == nil)
	}
	say("survives System V memory", strings.Count(read("/proc/sysvipc/shm"), "\n") > 1)
	say("survives a line in /etc/hosts", strings.Contains(read("/etc/hosts"), "appended"))
	mounts()
	process()
	files()
	calls()
	fmt.Println("end")
	for os.Args[1] != "exec" {
		time.Sleep(time.Hour)
	}
}

func mounts() {
	top := map[string]string{}
	for line := range strings.Lines(read("/proc/self/mountinfo")) {
		left, right, _ := strings.Cut(line, " - ")
		l, r := strings.Fields(left), strings.Fields(right)
		options := slices.DeleteFunc(strings.Split(l[5], ","), func(o string) bool { return strings.HasSuffix(o, "atime") })
		if r[0] == "tmpfs" && l[3] == "/" && options[0] == "rw" {
			options = append(options, slices.DeleteFunc(strings.Split(r[2], ","), func(o string) bool { return !strings.HasPrefix(o, "size=") })...)
		}
		switch info, err := os.Stat(l[4]); {
		case err == nil && info.Mode()&os.ModeDevice != 0 && strings.HasPrefix(l[4], "/proc/"):
			top[l[4]] = "masked"
		case err == nil && info.Mode()&os.ModeDevice != 0: // files reports on devices
		case err == nil && info.Mode().IsRegular() && strings.HasPrefix(l[4], "/etc/"):
			top[l[4]] = "file " + options[0]
		case r[0] == "tmpfs" && options[0] == "ro" && l[4] != "/sys/fs/cgroup":
			top[l[4]] = "masked"
		default:
			top[l[4]] = r[0] + " " + strings.Join(options, ",")
		}
	}
	for path, mount := range top {
		say("mount "+path, mount)
	}
}

func process() {
	for _, kind := range []string{"cgroup", "ipc", "mnt", "net", "pid", "user", "uts"} {
		link, _ := os.Readlink("/proc/self/ns/" + kind)
		first, _ := os.Readlink("/proc/1/ns/" + kind)
		say("namespace "+kind, "own", !slices.Contains(os.Args, link), "as process 1", link == first)
	}
	for line := range strings.Lines(read("/proc/self/status")) {
		name, value, _ := strings.Cut(line, ":")
		if strings.HasPrefix(name, "Cap") || slices.Contains([]string{"Umask", "Uid", "Gid", "Groups", "NoNewPrivs", "Seccomp", "SigIgn"}, name) {
			say("status "+name, value)
		}
	}
	for line := range strings.Lines(read("/proc/self/limits")) {
		say("limit "+strings.TrimSpace(line[:26]), line[26:])
	}
	for _, kv := range os.Environ() {
		name, value, _ := strings.Cut(kv, "=")
		say("env "+name, value)
	}
	for _, name := range []string{"kernel/hostname", "kernel/shmmni", "net/ipv4/ip_unprivileged_port_start", "net/ipv4/ping_group_range"} {
		say("sysctl "+name, read("/proc/sys/"+name))
	}
	say("limit memory", strings.ReplaceAll(read("/sys/fs/cgroup/memory.max")+read("/sys/fs/cgroup/memory/memory.limit_in_bytes"), "unreadable", ""))
	say("oom_score_adj", read("/proc/self/oom_score_adj"))
	sid, _ := unix.Getsid(0)
	say("process 1", os.Getpid() == 1)
	say("parent", os.Getppid())
	say("session leader", sid == os.Getpid())
	dir, _ := os.Getwd()
	say("directory", dir)
}

func opens(path string, flags int) any {
	fd, err := unix.Open(path, flags|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	unix.Close(fd)
	return "opens"
}

func files() {
	devices, _ := filepath.Glob("/dev/*")
	for _, path := range devices {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); strings.HasPrefix(path, "/dev/std") {
			say("stream "+path, st.Mode&unix.S_IFMT == unix.S_IFIFO, opens(path, unix.O_WRONLY), err)
		} else if path != "/dev/fd" {
			say("device "+path, fmt.Sprintf("%o %d:%d", st.Mode, unix.Major(st.Rdev), unix.Minor(st.Rdev)), opens(path, unix.O_RDWR))
		}
	}
	say("stream /proc/1/fd/1", opens("/proc/1/fd/1", unix.O_WRONLY))
	if unix.Mknod("/srv/kmsg", unix.S_IFCHR|0o600, int(unix.Mkdev(1, 11))) == nil {
		say("device made by the program opens", opens("/srv/kmsg", unix.O_RDONLY) == "opens")
		os.Remove("/srv/kmsg")
	}
	for _, name := range []string{"hosts", "hostname", "resolv.conf"} {
		say("file /etc/"+name, opens("/etc/"+name, unix.O_WRONLY))
	}
	say("text /etc/hostname", read("/etc/hostname"))
	say("text /etc/hosts has localhost", strings.Contains(read("/etc/hosts"), "localhost"))
	for _, path := range []string{"/.dockerenv", "/etc/mtab"} {
		_, err := os.Stat(path)
		say("file "+path, err == nil)
	}
	links, _ := filepath.Glob("/sys/class/net/*")
	say("links", links)
}

// calls makes calls with arguments that do nothing, so that the error shows whether a filter refused them.
func calls() {
	for name, c := range map[string][2]uintptr{
		"unshare": {unix.SYS_UNSHARE}, "keyctl": {unix.SYS_KEYCTL, 999}, "io_uring_setup": {unix.SYS_IO_URING_SETUP}, "clone3": {unix.SYS_CLONE3},
		"bpf": {unix.SYS_BPF, 999}, "perf_event_open": {unix.SYS_PERF_EVENT_OPEN}, "userfaultfd": {unix.SYS_USERFAULTFD, 4}, "setns": {unix.SYS_SETNS, 999},
		"personality query": {unix.SYS_PERSONALITY, 1<<32 - 1}, "ptrace": {unix.SYS_PTRACE, unix.PTRACE_PEEKDATA}, "chroot": {unix.SYS_CHROOT},
		"mount": {unix.SYS_MOUNT}, "close_range": {unix.SYS_CLOSE_RANGE, 999}, "openat2": {unix.SYS_OPENAT2}, "unknown": {999},
	} {
		_, _, errno := unix.Syscall6(c[0], c[1], 0, 0, 0, 0, 0)
		say("call "+name, unix.ErrnoName(errno))
	}
}
