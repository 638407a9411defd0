package secrets

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// minMasked is the length of the shortest text that is masked. Shorter ones occur by chance,
	// and the mask would give them away.
	minMasked = 6
	// maxFormer is how many values stay masked after the host has dropped them. The output of a
	// failed copy is often read after its rollback.
	maxFormer = 64
)

// redactor masks values in the output of programs. It masks each line of a value by itself,
// because output is handled by lines. It is not safe for concurrent use.
type redactor struct {
	recent []namedValue // the latest values to arrive, the oldest first
	built  *strings.Replacer
}

type namedValue struct{ name, value string }

func (r *redactor) add(name string, value []byte) {
	r.recent = append(r.recent[max(0, len(r.recent)-maxFormer+1):], namedValue{name, string(value)})
	r.built = nil
}

// replacer returns the replacer for the current values and the recent ones; nil if there are none.
func (r *redactor) replacer(current map[topology.SecretRef][]byte) *strings.Replacer {
	if r.built != nil || len(r.recent) == 0 {
		return r.built
	}
	all := slices.Clone(r.recent)
	for ref, value := range current {
		all = append(all, namedValue{ref.Name, string(value)})
	}
	var lines []namedValue
	for _, v := range all {
		for line := range strings.Lines(v.value) {
			if line = strings.TrimSpace(line); len(line) >= minMasked {
				lines = append(lines, namedValue{v.name, line})
			}
		}
	}
	// The longest first, so that a value which begins with another is masked whole.
	slices.SortFunc(lines, func(a, b namedValue) int { return cmp.Or(len(b.value)-len(a.value), cmp.Compare(a.name, b.name)) })
	var pairs []string
	for _, l := range lines {
		pairs = append(pairs, l.value, "[secret "+l.name+"]")
	}
	r.built = strings.NewReplacer(pairs...)
	return r.built
}
