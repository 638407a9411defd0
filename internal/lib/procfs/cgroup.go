package procfs

import (
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Hierarchy is one mounted cgroup hierarchy.
type Hierarchy struct {
	Controllers []string // the controllers of a cgroup v1 hierarchy; nil for v2
	Root        string   // the cgroup that is visible at the mount point; "/" unless in a container
	Point       string
}

// V2 reports whether h is the cgroup v2 hierarchy.
func (h Hierarchy) V2() bool { return h.Controllers == nil }

// Dir returns the directory of a cgroup, given its path as in /proc/PID/cgroup. It returns false if the group is not
// visible in this mount.
func (h Hierarchy) Dir(group string) (string, bool) {
	rel, err := filepath.Rel(h.Root, group)
	if err != nil || !filepath.IsLocal(rel) {
		return "", false
	}
	return filepath.Join(h.Point, rel), true
}

// ParseHierarchies reads /proc/self/mountinfo. Where a hierarchy is mounted more
// than once, the first is taken.
func ParseHierarchies(mountinfo string) []Hierarchy {
	var hs []Hierarchy
	seen := map[string]bool{}
	for _, m := range ParseMounts(mountinfo) {
		h := Hierarchy{Root: m.Root, Point: m.Point}
		switch m.Type {
		case "cgroup":
			h.Controllers = strings.Split(m.Options, ",")
		case "cgroup2":
		default:
			continue
		}

		key := "2"
		if !h.V2() {
			key = strings.Join(h.Controllers, ",")
		}
		if !seen[key] {
			seen[key] = true
			hs = append(hs, h)
		}
	}
	return hs
}

// Mount is one line of mountinfo.
type Mount struct {
	Device      string // major:minor
	Root, Point string
	Type        string // file system type, such as "ext4"
	Source      string
	Options     string // the file system's superblock options, not the per-mount options
	ReadOnly    bool
	NoExec      bool
}

// ParseMounts reads /proc/PID/mountinfo, leaving out lines it does not
// understand.
func ParseMounts(mountinfo string) []Mount {
	var ms []Mount
	for line := range strings.Lines(mountinfo) {
		left, right, ok := strings.Cut(line, " - ")
		l, r := strings.Fields(left), strings.Fields(right)
		if !ok || len(l) < 6 || len(r) < 3 {
			continue
		}
		ms = append(ms, Mount{
			Device: l[2], Root: Unescape(l[3]), Point: Unescape(l[4]),
			Type: r[0], Source: Unescape(r[1]), Options: r[2],
			ReadOnly: slices.Contains(strings.Split(l[5], ","), "ro"),
			NoExec:   slices.Contains(strings.Split(l[5], ","), "noexec"),
		})
	}
	return ms
}

// Unescape undoes the octal escapes of blanks and backslashes in mountinfo and fstab.
func Unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) && isOctalDigit(s[i+1]) && isOctalDigit(s[i+2]) && isOctalDigit(s[i+3]) {
			b.WriteByte((s[i+1]-'0')<<6 | (s[i+2]-'0')<<3 | (s[i+3] - '0'))
			i += 3
			continue
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

func isOctalDigit(c byte) bool { return c >= '0' && c <= '7' }

// CgroupPaths holds the paths of the cgroups that a process belongs to, as listed in /proc/PID/cgroup.
type CgroupPaths struct {
	v2 string
	v1 map[string]string // cgroup v1 paths, keyed by controller
}

// ParseCgroupPaths reads /proc/PID/cgroup.
func ParseCgroupPaths(s string) CgroupPaths {
	g := CgroupPaths{v1: map[string]string{}}
	for controllers, path := range CgroupLines(s) {
		if controllers == "" {
			g.v2 = path
			continue
		}
		for c := range strings.SplitSeq(controllers, ",") {
			g.v1[c] = path
		}
	}
	return g
}

// CgroupLines yields the comma-separated controllers and the path in each line of /proc/PID/cgroup. The controllers are
// empty for cgroup v2.
func CgroupLines(s string) iter.Seq2[string, string] {
	return func(yield func(controllers, path string) bool) {
		for line := range strings.Lines(s) {
			f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
			if len(f) == 3 && strings.HasPrefix(f[2], "/") && (f[1] != "" || f[0] == "0") && !yield(f[1], f[2]) {
				return
			}
		}
	}
}

// V2 returns the process's path in the cgroup v2 hierarchy, or "".
func (p CgroupPaths) V2() string { return p.v2 }

// V1 returns the process's path in the cgroup v1 hierarchy with this controller, or "".
func (p CgroupPaths) V1(controller string) string { return p.v1[controller] }

// PathIn returns the process's path in the hierarchy h, or "".
func (p CgroupPaths) PathIn(h Hierarchy) string {
	for _, c := range h.Controllers {
		if path := p.v1[c]; path != "" {
			return path
		}
	}
	if h.V2() {
		return p.v2
	}
	return ""
}

// ReadOwnCgroups returns the hierarchies that this process sees, and its groups in them. Both are empty on a
// system without control groups.
func ReadOwnCgroups() ([]Hierarchy, CgroupPaths) {
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, CgroupPaths{}
	}
	return ParseHierarchies(string(mounts)), ParseCgroupPaths(string(groups))
}
