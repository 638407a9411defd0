package syntax

import (
	"slices"
	"strconv"
	"strings"
)

// The range of real-time signals that programs can use, as the C library numbers them.
const (
	sigRTMin = 34
	SigRTMax = 64
)

// signalNumbers maps signal names to their numbers in Linux on amd64 and arm64.
var signalNumbers = map[string]int{
	"SIGHUP": 1, "SIGINT": 2, "SIGQUIT": 3, "SIGABRT": 6, "SIGKILL": 9, "SIGUSR1": 10, "SIGUSR2": 12, "SIGPIPE": 13, "SIGALRM": 14,
	"SIGTERM": 15, "SIGCONT": 18, "SIGWINCH": 28, "SIGPWR": 30, "SIGRTMIN": sigRTMin, "SIGRTMAX": SigRTMax,
}

// StopSignal returns the name and the number of a signal that can stop a copy. s is a number, or a
// name in any case, with or without SIG. The name is empty for any other s.
func StopSignal(s string) (name string, number int) {
	name = "SIG" + strings.TrimPrefix(strings.ToUpper(s), "SIG")
	number = signalNumbers[name]
	if n, err := strconv.ParseUint(s, 10, 8); err == nil {
		number = int(n)
	} else if n, err := strconv.ParseUint(strings.TrimPrefix(name, "SIGRTMIN+"), 10, 8); err == nil {
		number = sigRTMin + int(n)
	} else if n, err := strconv.ParseUint(strings.TrimPrefix(name, "SIGRTMAX-"), 10, 8); err == nil && n <= SigRTMax-sigRTMin {
		number = SigRTMax - int(n)
	}

	for name, n := range signalNumbers { // order does not matter
		if n == number {
			return name, n
		}
	}
	if number > sigRTMin && number < SigRTMax {
		return "SIGRTMIN+" + strconv.Itoa(number-sigRTMin), number
	}
	return "", 0
}

// signals lists the signals that a reflex can send. StopSignal accepts more for stopping a copy.
var signals = []string{
	"SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGABRT", "SIGWINCH", "SIGCONT", "SIGKILL",
}

// Signals returns the names of the signals that a declaration may ask for.
func Signals() []string { return slices.Clone(signals) }
