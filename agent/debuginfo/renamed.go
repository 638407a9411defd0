package debuginfo

import (
	"context"
	"log/slog"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use CollectHostInfo.
func Describe(v api.Version, notes []string) Host { return CollectHostInfo(v, notes) }

// Deprecated: Use RedactedEventJSON.
func Event(e events.Event) ([]byte, error) { return RedactedEventJSON(e) }

// Deprecated: Use RedactedJSON.
func JSON(v any) ([]byte, error) { return RedactedJSON(v) }

// Deprecated: Use WrapLogger.
func (l *Log) Keep(next *slog.Logger) *slog.Logger { return l.WrapLogger(next) }

// Deprecated: Use WithoutLogCapture.
func Unkept(ctx context.Context) context.Context { return WithoutLogCapture(ctx) }
