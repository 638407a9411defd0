package copies

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/dump"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

// loadNote is how often a load reports its progress.
const loadNote = 5 * time.Second

// loader has a copy load the dump in its directory. The copy starts on empty volumes, and the command runs
// when the checks pass. The copy then stops, loses the dump, and starts again: only that instance becomes ready.
type loader struct {
	pending bool // the directory has a dump
	clean   bool // the volumes were emptied for this instance, and no command has run since
	loaded  bool // the command has succeeded
	why     string

	news chan loadNews // nil: no command runs
	end  func()        // kills the command, and waits for it

	// A failed load is repeated only for another generation or command.
	failure    error
	generation uint64
	command    []string
}

// loadNews is the progress of a command, or else its end.
type loadNews struct {
	progress string
	err      error
}

func (l *loader) stop() {
	if l.news != nil {
		l.end()
		l.news = nil
	}
}

func (r *runner) dir() string { return r.m.cfg.Volumes.CopyDir(r.id) }

func (r *runner) findDump() { r.load.pending = !r.id.IsOneOff() && dump.Pending(r.dir()) }

// loadCommand returns the declared command that reads a dump, or nil.
func (o order) loadCommand() []string {
	if b, _ := o.app.Backup(); b.Dump != nil {
		return b.Dump.Restore
	}
	return nil
}

// prepareLoad precedes each start on a dump.
func (r *runner) prepareLoad() error {
	l := &r.load
	l.stop()
	if l.failure != nil && l.generation == r.order.spec.Generation && slices.Equal(l.command, r.order.loadCommand()) {
		return &workload.StartError{ID: r.id, Err: l.failure}
	}
	*l = loader{pending: true, clean: true}
	if err := dump.EmptyVolumes(r.dir(), r.order.app.VolumeDirs()); err != nil {
		return fmt.Errorf("empty the volumes for a dump: %w", err)
	}
	return nil
}

// beginLoad takes the place of the readiness of a copy with a dump.
func (r *runner) beginLoad(ctx context.Context) workload.Input {
	l := &r.load
	switch {
	case l.news != nil:
		return nil
	case !l.clean: // an earlier agent has started the copy
		return workload.RestartAsked{Why: "it begins the load of its dump again"}
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	news, command := make(chan loadNews), r.order.loadCommand()
	l.clean, l.why, l.generation, l.command = false, "it loads its dump", r.order.spec.Generation, command
	l.news, l.end = news, func() { cancel(); running.Wait() }
	send := func(n loadNews) {
		select {
		case news <- n:
		case <-ctx.Done():
		}
	}
	r.publish() // for Attach
	running.Go(func() {
		data, stored, err := dump.Open(r.dir())
		if err != nil {
			send(loadNews{err: err})
			return
		}
		defer data.Close()
		if command == nil {
			command = stored
		}
		running.Go(func() {
			for info, err := data.Stat(); err == nil && pause.For(ctx, loadNote); {
				read, _ := data.Seek(0, io.SeekCurrent) // the command shares the offset
				send(loadNews{progress: "it loads its dump: " + topology.DataSize(read) + " of " + topology.DataSize(info.Size())})
			}
		})
		send(loadNews{err: r.m.runDeclared(ctx, r.id, command, data, io.Discard)})
	})
	return nil
}

// followLoad handles the news of the command. Any end of it stops the copy.
func (r *runner) followLoad(ctx context.Context, n loadNews) time.Time {
	l := &r.load
	if n.progress != "" {
		l.why = n.progress
		return r.step(ctx, workload.Tick{})
	}
	l.stop()
	switch {
	case r.handle == nil: // its restart begins anew
		return r.step(ctx, workload.Tick{})
	case n.err == nil:
		l.loaded = true
		return r.step(ctx, workload.RestartAsked{Why: "it has loaded its dump"})
	case !errors.Is(n.err, errCopyEnded):
		l.failure = fmt.Errorf("load its dump: %w; to try again: ganglion restart %s; to find its former data: ganglion volume list %s", n.err, r.id, r.id.App)
	}
	return r.step(ctx, workload.RestartAsked{Why: "the load of its dump has failed"})
}

// finishLoad removes a loaded dump, once the copy has stopped. After an error the next start loads it again.
func (r *runner) finishLoad() {
	if !r.load.loaded {
		return
	}
	var err error
	if flush := r.m.cfg.Flush; flush != nil {
		err = flush(r.id)
	}
	if err == nil {
		err = dump.Finish(r.dir())
	}
	if err != nil {
		r.m.log.Error("remove a loaded dump", "copy", r.id.String(), "error", err)
	}
	r.load = loader{}
	r.findDump()
}

// hide returns the status of a copy that is not ready before it has loaded its dump.
func (l *loader) hide(st workload.Status) workload.Status {
	if l.pending && st.Ready {
		st.Ready, st.ReadySince, st.Selected, st.Why = false, time.Time{}, nil, l.why
	}
	return st
}
