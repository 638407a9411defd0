// Package linediff shows people the lines in which two texts differ.
package linediff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Limits on the size of a diff.
const (
	MaxLines = 60
	maxWidth = 200 // maximum length of a line, in characters
)

// Lines returns the hunks of a unified diff, cut to MaxLines. The lines are not escaped.
func Lines(before, after string) []string {
	lines := strings.Split(udiff.Unified("a", "b", before, after), "\n")
	if len(lines) < 3 {
		return nil
	}
	lines = lines[2 : len(lines)-1] // drop the two header lines with file names, and the empty last line
	if before == "" || after == "" {
		lines = slices.DeleteFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "+") && !strings.HasPrefix(line, "-") })
	}
	if more := len(lines) - MaxLines; more > 1 {
		lines = append(lines[:MaxLines], fmt.Sprintf("… and %d more lines", more))
	}
	for i, line := range lines {
		lines[i] = clip.Runes(line, maxWidth)
	}
	return lines
}
