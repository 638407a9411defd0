package senses

import "log/slog"

// StandardConfig configures the built-in senses, which every host has.
type StandardConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Copies lists the copies that run on this host. Required.
	Copies *MonitoredCopies
	// Logger is passed to the senses that log. Default: discard.
	Logger *slog.Logger
}
