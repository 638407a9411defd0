//go:build linux

package mirrors

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// auditInterval returns the wait before a mirror's checksums are next verified. That is normally 30 intervals between rounds, capped
// at a day. A slow audit stretches the wait to 2000 times its duration, up to a week.
func auditInterval(roundInterval, lastAuditDuration time.Duration) time.Duration {
	const day = 24 * time.Hour
	return min(max(min(30*roundInterval, day), 2000*lastAuditDuration), 7*day)
}

// runChecksumAudits periodically compares the mirror's files with the checksums of the home, until ctx ends. If it finds
// damage, it triggers a round, which repairs it.
func (l *localMirror) runChecksumAudits(ctx context.Context) {
	var cursor transfer.AuditCursor
	for delay := auditInterval(l.currentAssignment().Mirror.Every.Std(), 0); sleep.For(ctx, delay); {
		next, worked, err := l.verifyChecksums(ctx, cursor)
		every := l.currentAssignment().Mirror.Every.Std()
		cursor, delay = next, auditInterval(every, worked)
		if damage, ok := errors.AsType[*transfer.DamageError](err); ok {
			l.manager.cfg.Logger.Warn("a mirror is damaged, and the next round repairs it; check the disk", "copy", l.key.copy.String(), "why", damage.Error())
			wakeup.Send(l.wakeRounds)
			// The round triggered above rereads all files, so the next audit can start from the beginning.
			cursor = transfer.AuditCursor{}
		} else if err != nil {
			l.manager.cfg.Logger.Debug("audit a mirror", "copy", l.key.copy.String(), "error", err)
			if delay = auditInterval(every, 0); errors.Is(err, transfer.ErrBusy) {
				delay = every
			}
		}
	}
}

// verifyChecksums checks the mirror's tree from a cursor to the end, or to the first error. It waits between parts, so that it works
// only a quarter of the time.
func (l *localMirror) verifyChecksums(ctx context.Context, cursor transfer.AuditCursor) (nextCursor transfer.AuditCursor, busyTime time.Duration, err error) {
	for {
		took, err := l.verifyNextFiles(ctx, &cursor)
		if busyTime += took; err != nil || cursor.Path == nil || !sleep.For(ctx, 3*took) {
			return cursor, busyTime, err
		}
	}
}

// verifyNextFiles audits the next part of the mirror's directory tree, and advances the cursor. The mirror is not updated
// meanwhile.
func (l *localMirror) verifyNextFiles(ctx context.Context, cursor *transfer.AuditCursor) (took time.Duration, err error) {
	if err := l.lockRounds(ctx); err != nil {
		return 0, err
	}
	defer l.unlockRounds()

	o := l.currentAssignment()
	if l.manager.isMirrorUsedForRecovery(o) {
		return 0, errRecovering
	}
	m, done, err := l.acquireMirror()
	if err != nil {
		return 0, err
	}
	defer done()

	client, url, err := l.manager.cfg.Home(o)
	if err != nil {
		return 0, err
	}

	begun := time.Now()
	*cursor, err = m.AuditChecksums(ctx, transfer.UpdateConfig{Client: client, URL: url}, *cursor)
	return time.Since(begun), err
}
