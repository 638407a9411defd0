// Package bytesize prints rounded sizes for people. A declaration needs the exact form of intent.Bytes instead.
package bytesize

import (
	"fmt"
	"strings"
)

// Decimal returns a size such as "1.5 GB". Use it for an app's data and for free space on a disk.
func Decimal(n int64) string { return format(n, 1000, "kB", "MB", "GB", "TB") }

// Binary returns a size such as "1.5 GiB". Use it for memory, packages and limits.
func Binary(n int64) string { return format(n, 1024, "KiB", "MiB", "GiB", "TiB") }

// format rounds to one decimal below 10 units, and to whole units from there.
func format(n int64, base float64, units ...string) string {
	size, unit := float64(n), "B"
	for _, next := range units {
		if size < base-0.5 { // anything larger rounds to one of the next unit
			break
		}
		size, unit = size/base, next
	}
	if size >= 10 {
		return fmt.Sprintf("%.0f %s", size, unit)
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + " " + unit
}
