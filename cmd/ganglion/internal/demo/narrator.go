//go:build linux

package demo

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// narrator prints a demo's steps: a numbered title, then a line for each observation, with
// the time it took.
type narrator struct {
	Output
	stepNumber int
	onResult   func() // called for each observation
}

// textWidth is the width of the column of text that precedes a measured time.
const textWidth = 68

// beginStep prints the number and the title of the next step.
func (n *narrator) beginStep(text string) {
	n.stepNumber++
	fmt.Fprintf(n.Out, "\n%s  %s\n", n.Bold(fmt.Sprint(n.stepNumber)), n.Bold(text))
}

// printAction prints a step of the demo, without a duration.
func (n *narrator) printAction(format string, args ...any) {
	fmt.Fprintf(n.Out, "   %s\n", fmt.Sprintf(format, args...))
}

// printObservation prints a verified observation and how long it took. A duration of 0 is left out.
func (n *narrator) printObservation(took time.Duration, format string, args ...any) {
	n.onResult()
	text := fmt.Sprintf(format, args...)
	line := "   " + n.Good("✓") + " " + text
	if took > 0 {
		line += strings.Repeat(" ", max(textWidth-utf8.RuneCountInString(text), 2)) + n.Bold(durationText(took))
	}
	fmt.Fprintln(n.Out, line)
}

// printDetails prints details of the last observation, wrapped between items.
func (n *narrator) printDetails(items []string) {
	line := ""
	for i, item := range items {
		if line != "" && utf8.RuneCountInString(line+item) > textWidth {
			fmt.Fprintln(n.Out, "     "+n.Dim(line))
			line = ""
		}
		line += item
		if i < len(items)-1 {
			line += ", "
		}
	}
	fmt.Fprintln(n.Out, "     "+n.Dim(strings.TrimRight(line, " ")))
}

// printFailure prints a failure.
func (n *narrator) printFailure(err error) {
	fmt.Fprintf(n.Out, "   %s %s\n", n.Bad("✗"), strings.ReplaceAll(err.Error(), "\n", "\n     "))
}

// durationText formats a duration with about three significant digits, right-aligned.
func durationText(d time.Duration) string {
	text := ""
	switch {
	case d < time.Millisecond:
		text = fmt.Sprintf("%.0f µs", float64(d)/float64(time.Microsecond))
	case d < 100*time.Millisecond:
		text = fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
	case d < time.Second:
		text = fmt.Sprintf("%.0f ms", float64(d)/float64(time.Millisecond))
	default:
		text = fmt.Sprintf("%.2f s", d.Seconds())
	}
	return strings.Repeat(" ", max(8-utf8.RuneCountInString(text), 0)) + text
}
