package agent

import (
	"log/slog"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/diskwatch"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// eventLog records the events of this host. It logs a failed write, and reports a full disk to the disk watch. It is
// safe for concurrent use.
type eventLog struct {
	recorder    *eventlog.Recorder
	diskMonitor *diskwatch.DiskMonitor
	log         *slog.Logger
}

// emit records one event.
func (l *eventLog) emit(event eventlog.Draft) { l.record(event) }

// record is like emit, and returns the recorded event.
func (l *eventLog) record(d eventlog.Draft) events.Event {
	e, _ := l.Append(d) // Append logs the error, and the recorder counts it
	return e
}

// Append is like record, and also returns the error.
func (l *eventLog) Append(d eventlog.Draft) (events.Event, error) {
	e, err := l.recorder.Append(d)
	l.logRecordError(d, err)
	return e, err
}

// logRecordError logs why the event d could not be recorded. It does nothing if err is nil.
func (l *eventLog) logRecordError(d eventlog.Draft, err error) {
	if durable.WriteFailureReason(err) != "" { // no warning here: diskStateChanged reports once that the disk refuses writes
		l.diskMonitor.ReportWriteError(err)
		l.log.Debug("record event", "type", d.Type, "subject", d.Subject, "error", err)
	} else if err != nil {
		l.log.Warn("record event", "type", d.Type, "subject", d.Subject, "error", err)
	}
}

// Sync returns when every recorded event is on disk.
func (l *eventLog) Sync() error { return l.recorder.Sync() }
