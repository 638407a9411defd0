package syntax

import "slices"

// signals lists the signals that a reflex can send. StopSignal accepts more for stopping a copy.
var signals = []string{
	"SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGABRT", "SIGWINCH", "SIGCONT", "SIGKILL",
}

// Signals returns the names of the signals that a declaration may ask for.
func Signals() []string { return slices.Clone(signals) }
