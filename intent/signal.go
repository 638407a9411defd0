package intent

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func (f field) checkStopSignal(s string) {
	if name, _ := syntax.StopSignal(s); name == "" || s != name && !strings.HasPrefix(s, "SIGRTM") {
		f.checkOneOf(s, append(slices.Clone(syntax.Signals()), "SIGPWR", "SIGRTMIN+3")...)
	}
}
