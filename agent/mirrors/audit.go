//go:build linux

package mirrors

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// auditInterval returns the wait before a mirror's checksums are next verified. That is normally 30 update intervals, capped
// at a day. A slow audit stretches the wait to 2000 times its duration, up to a week.
func auditInterval(every, worked time.Duration) time.Duration {
	const day = 24 * time.Hour
	return min(max(min(30*every, day), 2000*worked), 7*day)
}

// runAudits periodically compares the mirror's files with the checksums of the source host, until ctx ends. If it finds
// damage, it triggers an update of the mirror, which repairs it.
func (h *holder) runAudits(ctx context.Context) {
	var at transfer.AuditCursor
	for delay := auditInterval(h.currentOrder().Mirror.Every.Std(), 0); sleep.For(ctx, delay); {
		next, worked, err := h.audit(ctx, at)
		every := h.currentOrder().Mirror.Every.Std()
		at, delay = next, auditInterval(every, worked)
		if damage, ok := errors.AsType[*transfer.DamageError](err); ok {
			h.k.cfg.Logger.Warn("a mirror is damaged, and the next round repairs it; check the disk", "copy", h.key.copy.String(), "why", damage.Error())
			wakeup.Send(h.wakeRounds)
			// The mirror update triggered above rereads all files, so the next audit can start from the beginning.
			at = transfer.AuditCursor{}
		} else if err != nil {
			h.k.cfg.Logger.Debug("audit a mirror", "copy", h.key.copy.String(), "error", err)
			if delay = auditInterval(every, 0); errors.Is(err, transfer.ErrBusy) {
				delay = every
			}
		}
	}
}

// audit checks the mirror's tree from a cursor to the end, or to the first error. It waits between parts, so that it works
// only a quarter of the time.
func (h *holder) audit(ctx context.Context, at transfer.AuditCursor) (next transfer.AuditCursor, worked time.Duration, err error) {
	for {
		took, err := h.auditPart(ctx, &at)
		if worked += took; err != nil || at.Path == nil || !sleep.For(ctx, 3*took) {
			return at, worked, err
		}
	}
}

// auditPart audits the next part of the mirror's directory tree, and advances the cursor. The mirror is not updated
// meanwhile.
func (h *holder) auditPart(ctx context.Context, at *transfer.AuditCursor) (took time.Duration, err error) {
	if err := h.lockRounds(ctx); err != nil {
		return 0, err
	}
	defer h.unlockRounds()

	o := h.currentOrder()
	if h.k.isMirrorUsedForRecovery(o) {
		return 0, errRecovering
	}
	m, done, err := h.acquireMirror()
	if err != nil {
		return 0, err
	}
	defer done()

	client, url, err := h.k.cfg.Home(o)
	if err != nil {
		return 0, err
	}

	begun := time.Now()
	*at, err = m.Audit(ctx, transfer.RoundConfig{Client: client, URL: url}, *at)
	return time.Since(begun), err
}
