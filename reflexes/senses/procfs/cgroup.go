package procfs

import "github.com/ganglion-mesh/ganglion/internal/lib/procfs"

// The names in this file are public API. They are defined in internal/lib/procfs, which the drivers use too.

// Hierarchy is one mounted hierarchy of control groups.
type Hierarchy = procfs.Hierarchy

// Mount is one line of mountinfo.
type Mount = procfs.Mount

// Groups are the control groups that a process is in.
type Groups = procfs.CgroupPaths

// ParseHierarchies returns the control group hierarchies in the text of /proc/PID/mountinfo.
func ParseHierarchies(mountinfo string) []Hierarchy { return procfs.ParseHierarchies(mountinfo) }

// ParseMounts reads /proc/PID/mountinfo.
func ParseMounts(mountinfo string) []Mount { return procfs.ParseMounts(mountinfo) }

// ParseGroups reads /proc/PID/cgroup.
func ParseGroups(s string) Groups { return procfs.ParseCgroupPaths(s) }

// Unescape undoes the octal escapes in mountinfo and fstab.
func Unescape(s string) string { return procfs.Unescape(s) }
