//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// openOutput returns the unit properties that direct stdout and stderr to the copy's logs. Call the returned function after
// starting the unit. Pipes are passed as open descriptors, in read-write mode so that the copy never gets SIGPIPE. Their
// paths are passed too, because systemd 252 drops the descriptors at the first exit and needs the paths for restarts.
func (s *copyState) openOutput(d *Driver, unit string) (props []property, done func(), err error) {
	if c := s.prep.spec.Streams; c != nil {
		s.piped = true // output goes to the caller's streams, so there are no log files to chown
		return append(streamProps(*c), terminalProps(s.prep.spec, c.Terminal)...), func() {}, nil
	}

	id := s.prep.spec.ID
	stdout, stderr, err := d.out.Open(id, output.Self)
	if err != nil {
		return nil, nil, err
	}
	done = func() { _ = errors.Join(stdout.Close(), stderr.Close()) } // close errors do not matter, because the agent has written nothing
	props = []property{prop("StandardOutputFileToAppend", stdout.Name()), prop("StandardErrorFileToAppend", stderr.Name())}

	info, err := stdout.Stat()
	if s.piped = err == nil && info.Mode().Type() == fs.ModeNamedPipe; !s.piped {
		return props, done, nil
	}
	if err := d.out.SetUnit(id, filepath.Join(transientUnits, unit)); err != nil {
		d.log.Warn("the output of a copy does not go to the journal", "copy", id.String(), "error", err)
	}
	return append(props,
		prop("StandardOutputFileDescriptor", dbus.UnixFD(stdout.Fd())),
		prop("StandardErrorFileDescriptor", dbus.UnixFD(stderr.Fd())),
	), done, nil
}

// chownOutput makes the copy's user the owner of its log files, so that the copy can reopen /dev/stdout. This must wait
// until the copy runs, because with DynamicUser= the uid is not known earlier. Pipes need no chown.
func (s *copyState) chownOutput(d *Driver, pid int) {
	uid, gid, ok := ownerOf(pid)
	if !ok || s.piped {
		return
	}
	stdout, stderr, err := d.out.Reopen(s.prep.spec.ID, output.FileOwner{UID: uid, GID: gid})
	if err != nil {
		d.log.Warn("output of a copy stays root's", "copy", s.prep.spec.ID.String(), "error", err)
		return
	}
	stdout.Close()
	stderr.Close()
}

// Release implements workload.RestartCacheReleaser.
func (d *Driver) Release(_ context.Context, id workload.CopyID) error {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return err
	}
	// Do not lock s.mu here. Driver.Forget gives up if that mutex is held, and would leave the ended unit loaded.
	if h := s.current.Load(); h == nil || h.hasEnded() {
		d.out.StopWatchingCopy(id)
	}
	return nil
}

// collectorStarter starts the output collector as a unit, so that PID 1 restarts it even while no agent runs.
type collectorStarter struct {
	bus      *bus
	argv     []string
	dir, tag string
}

// collectorStopTime is how long a shutdown waits for the collector, which ends after the agent and
// the last copy.
const collectorStopTime = 5 * time.Second

func (c collectorStarter) start(ctx context.Context) error {
	argv := append(slices.Clone(c.argv), c.dir)
	started := make(chan string, 1)
	// Supply a dummy result, so that the call below does not wait for the unit to start. The caller polls for the collector
	// itself.
	started <- ""
	_, err := c.bus.launch(ctx, collectorPrefix+c.tag+nonce()+unitSuffix, []property{
		prop("Description", "ganglion output collector"),
		prop("ExecStart", []execStart{execStartFor(argv[0], argv, workload.Spec{})}),
		prop("Restart", "on-failure"),
		prop("CollectMode", "inactive-or-failed"),
		prop("Before", []string{copySlice}), // units stop in reverse order, so the collector stops after all copies
		prop("RequiresMountsFor", []string{c.dir}),
		prop("TimeoutStopUSec", usec(collectorStopTime)),
		prop("OOMScoreAdjust", int32(-900)),
		prop("NoNewPrivileges", true),
		prop("CapabilityBoundingSet", uint64(1<<unix.CAP_DAC_OVERRIDE)), // log files from earlier releases are owned by the copies' users
		prop("LogRateLimitIntervalUSec", usec(time.Second)),
		prop("LogRateLimitBurst", uint32(math.MaxInt32>>4)), // the collector limits each copy by itself
	}, started)
	if err != nil {
		return fmt.Errorf("start a unit: %w", err)
	}
	return nil
}
