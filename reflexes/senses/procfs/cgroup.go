package procfs

import "github.com/ganglion-mesh/ganglion/internal/procfs"

// Hierarchy and the following names are defined in package internal/procfs, which the drivers use too.
type (
	Hierarchy = procfs.Hierarchy
	Mount     = procfs.Mount
	Groups    = procfs.Groups
)

// ParseHierarchies reads the hierarchies of control groups in /proc/PID/mountinfo.
func ParseHierarchies(mountinfo string) []Hierarchy { return procfs.ParseHierarchies(mountinfo) }

// ParseMounts reads /proc/PID/mountinfo.
func ParseMounts(mountinfo string) []Mount { return procfs.ParseMounts(mountinfo) }

// ParseGroups reads /proc/PID/cgroup.
func ParseGroups(s string) Groups { return procfs.ParseGroups(s) }

// Unescape undoes the octal escapes in mountinfo and fstab.
func Unescape(s string) string { return procfs.Unescape(s) }
