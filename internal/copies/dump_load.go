package copies

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
)

// loadProgressEvery is how often the load of a dump reports its progress.
const loadProgressEvery = 5 * time.Second

// maxLoadAttempts limits the attempts to load a database dump if the copy keeps dying during the load. A load that
// exhausts memory or disk would otherwise repeat forever.
const maxLoadAttempts = 2

// dumpLoader tracks how a copy restores itself from the dump in its directory. The copy starts on empty volumes, and the
// restore command runs when the checks pass. The copy is then stopped, the dump is removed, and the copy starts again: only
// that instance becomes ready.
type dumpLoader struct {
	pending        bool // the copy's directory has a dump that is still to be loaded
	volumesEmptied bool // the volumes were emptied for this instance, and the restore command has not run since
	loaded         bool // the restore command has succeeded
	why            string

	updates chan dumpLoadProgress // progress and result of the restore command; nil while it is not running
	kill    func()                // kills the command, and waits for it

	// The last failure of a load, and the generation and restore command that were used. A failed load is retried only if
	// one of the two changes.
	failure    error
	generation uint64
	command    []string
	attempts   int // attempts to load the dump with the current generation and restore command
}

// dumpLoadProgress is a message from the restore command: its progress, or its result if progress is empty.
type dumpLoadProgress struct {
	progress string
	err      error
}

func (i *dumpLoader) stop() {
	if i.updates != nil {
		i.kill()
		i.updates = nil
	}
}

func (r *runner) copyDir() string { return r.m.cfg.Volumes.CopyDir(r.id) }

func (r *runner) checkForBackupToLoad() {
	r.dumpLoad.pending = !r.id.IsOneOff() && dumpfile.IsWaitingToLoad(r.copyDir())
}

// backupRestoreCommand returns the declared command that reads a dump, or nil.
func (a copyAssignment) backupRestoreCommand() []string {
	if b, _ := a.app.Backup(); b.Dump != nil {
		return b.Dump.Restore
	}
	return nil
}

// prepareDumpLoad empties the volumes before each start of a copy that has a dump to load. It fails if the same load has already
// failed.
func (r *runner) prepareDumpLoad() error {
	l := &r.dumpLoad
	l.stop()
	if l.generation != r.assignment.spec.Generation || !slices.Equal(l.command, r.assignment.backupRestoreCommand()) {
		l.failure, l.attempts = nil, 0
	}
	if l.failure == nil && l.attempts >= maxLoadAttempts {
		l.failure = fmt.Errorf("load its dump: the copy has ended during each of %d attempts (ganglion logs %s)", l.attempts, r.id)
	}
	if l.failure != nil {
		return &workload.StartError{ID: r.id, Err: l.failure}
	}

	*l = dumpLoader{pending: true, volumesEmptied: true, generation: l.generation, command: l.command, attempts: l.attempts}
	if err := dumpfile.ClearVolumes(r.copyDir(), spec.VolumeDirs(r.assignment.app)); err != nil {
		return fmt.Errorf("empty the volumes for a dump: %w", err)
	}
	return nil
}

// beginDumpLoad starts loading a backup's database dump into the copy. It is called when the copy passes its health
// checks. The copy is not reported as ready until the load is done.
func (r *runner) beginDumpLoad(ctx context.Context) workload.Input {
	l := &r.dumpLoad
	switch {
	case l.updates != nil:
		return nil
	case !l.volumesEmptied: // an earlier agent started the copy, so its volumes may not be empty
		return workload.RestartAsked{Why: "it begins the load of its dump again"}
	}

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	updates, command := make(chan dumpLoadProgress), r.assignment.backupRestoreCommand()
	l.volumesEmptied, l.why, l.generation, l.command = false, "it loads its dump", r.assignment.spec.Generation, command
	l.attempts++
	l.updates, l.kill = updates, func() { cancel(); running.Wait() }
	send := func(update dumpLoadProgress) {
		select {
		case updates <- update:
		case <-ctx.Done():
		}
	}

	r.publish() // Attach looks for the instance in the published view
	running.Go(func() {
		send(dumpLoadProgress{
			err: loadDump(ctx, r.copyDir(), command, r.m.commandRunnerFor(r.id), func(progress string) { send(dumpLoadProgress{progress: progress}) }),
		})
	})
	return nil
}

// unreadSlack is how many bytes of a dump the restore command may leave unread. For example, tar does not read its padding.
const unreadSlack = 16 << 10

// loadDump feeds the dump in dir to a restore command. A nil command means the one that is stored with the dump. It also
// fails if the command exits with 0 but has left part of the dump unread.
func loadDump(ctx context.Context, dir string, command []string, run commandRunner, progress func(string)) error {
	data, stored, err := dumpfile.Open(dir)
	if err != nil {
		return err
	}
	defer data.Close()
	if command == nil {
		command = stored
	}
	info, err := data.Stat()
	if err != nil {
		return err
	}

	// Feed the dump through a pipe, to measure how much the command reads. A file's offset would not show that if the
	// command reopens /dev/stdin.
	stdin, feed, err := os.Pipe()
	if err != nil {
		return err
	}
	defer stdin.Close()
	var running sync.WaitGroup
	var fed int64
	var feedErr error
	running.Go(func() {
		defer feed.Close()
		fed, feedErr = io.Copy(feed, data)
	})
	noting, stopNoting := context.WithCancel(ctx)
	running.Go(func() {
		for sleep.For(noting, loadProgressEvery) {
			read, _ := data.Seek(0, io.SeekCurrent) // Seek cannot fail on a regular file
			progress("it loads its dump: " + bytesize.Decimal(read) + " of " + bytesize.Decimal(info.Size()))
		}
	})

	err = run.runBackupCommand(ctx, command, stdin, io.Discard)
	stopNoting()
	_ = feed.SetWriteDeadline(time.Now()) // unblock the writer; the pipe may be closed already
	running.Wait()
	if err != nil {
		return err
	}
	if feedErr != nil && !errors.Is(feedErr, os.ErrDeadlineExceeded) {
		return feedErr
	}

	inPipe, _ := io.Copy(io.Discard, stdin) // the writer is closed, so this does not wait
	if read := fed - inPipe; info.Size()-read > unreadSlack || read == 0 {
		return fmt.Errorf("the command has exited with 0 after %s of %s", bytesize.Decimal(read), bytesize.Decimal(info.Size()))
	}
	return nil
}

// handleDumpLoadProgress shows the progress of the restore command. When the command ends, with or without success, it restarts
// the copy.
func (r *runner) handleDumpLoadProgress(ctx context.Context, update dumpLoadProgress) time.Time {
	l := &r.dumpLoad
	if update.progress != "" {
		l.why = update.progress
		return r.step(ctx, workload.Tick{})
	}
	l.stop()
	switch {
	case r.handle == nil: // the copy has exited; its restart begins the load again
		return r.step(ctx, workload.Tick{})
	case update.err == nil:
		l.loaded = true
		return r.step(ctx, workload.RestartAsked{Why: "it has loaded its dump"})
	case !errors.Is(update.err, errCopyEnded):
		l.failure = fmt.Errorf("load its dump: %w", update.err)
	}
	return r.step(ctx, workload.RestartAsked{Why: "the load of its dump has failed"})
}

// finishDumpLoad removes a dump that was loaded successfully, once the copy has stopped. If the removal fails, the next start
// loads the dump again.
func (r *runner) finishDumpLoad() {
	if !r.dumpLoad.loaded {
		return
	}
	var err error
	if flush := r.m.cfg.Flush; flush != nil {
		err = flush(r.id)
	}
	if err == nil {
		err = dumpfile.Finish(r.copyDir())
	}
	if err != nil {
		r.m.log.Error("remove a loaded dump", "copy", r.id.String(), "error", err)
	}
	r.dumpLoad = dumpLoader{}
	r.checkForBackupToLoad()
}

// notReadyUntilLoaded returns st as not ready while the copy still has a dump to load.
func (i *dumpLoader) notReadyUntilLoaded(st workload.Status) workload.Status {
	if i.pending && st.Ready {
		st.Ready, st.ReadySince, st.Selected = false, time.Time{}, nil
		st.Why, st.WhyIsExit = i.why, false
	}
	return st
}
