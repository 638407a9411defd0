package intent

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func (a App) checkStopSignals(f field) {
	if a.Stop.Signal != "" {
		f.at("signal").checkStopSignal(a.Stop.Signal)
	}
	if a.Stop.FirstSignal != "" {
		f.at("first_signal").checkStopSignal(a.Stop.FirstSignal)
	}
	if a.Singleton && (a.Stop.FirstSignal != "" || a.Stop.MainOnly) {
		f.fail("all processes of a singleton get one signal; remove first_signal and main_only")
	}
}

func (f field) checkStopSignal(s string) {
	if name, _ := syntax.StopSignal(s); name == "" || s != name && !strings.HasPrefix(s, "SIGRTM") {
		f.checkOneOf(s, append(slices.Clone(syntax.Signals()), "SIGPWR", "SIGRTMIN+3")...)
	}
}
