//go:build linux

package agentcmd

import (
	"cmp"
	"slices"
	"strings"
)

// configFault is one error in a configuration file, with its position.
type configFault struct {
	line, column int
	text         string
}

// configFaults are all faults of a file, one line each.
type configFaults []configFault

func (f configFaults) sorted() configFaults {
	slices.SortFunc(f, func(a, b configFault) int {
		return cmp.Or(cmp.Compare(a.line, b.line), cmp.Compare(a.column, b.column), strings.Compare(a.text, b.text))
	})
	return f
}

func (f configFaults) Error() string {
	lines := make([]string, len(f))
	for i, one := range f {
		lines[i] = one.text
	}
	return strings.Join(lines, "\n")
}
