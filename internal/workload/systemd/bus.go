//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// unitWatcher receives PID 1's signals about one unit, in order, on the goroutine that
// reads the connection. It must not block on the bus.
type unitWatcher interface {
	onPropertiesChanged(iface string, props map[string]dbus.Variant)
	onJobDone(result string)
	onUnitRemoved()
}

// bus is the connection to PID 1. It connects on first use, and again when PID 1
// drops the connection, as on daemon-reexec.
type bus struct {
	socket string
	log    *slog.Logger
	wg     sync.WaitGroup // goroutines that read D-Bus signals

	reloads reloadState

	mu       sync.Mutex
	conn     *dbus.Conn
	closed   chan struct{}
	watchers map[dbus.ObjectPath]unitWatcher
}

func newBus(socket string, log *slog.Logger) *bus {
	return &bus{
		socket: socket, log: log, reloads: reloadState{turn: make(chan struct{}, 1)},
		closed: make(chan struct{}), watchers: map[dbus.ObjectPath]unitWatcher{},
	}
}

// connection returns the connection, connecting if there is none.
func (b *bus) connection() (*dbus.Conn, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	select {
	case <-b.closed:
		return nil, ErrClosed
	default:
	}
	if b.conn != nil && b.conn.Connected() {
		return b.conn, nil
	}
	conn, err := pid1.Dial(context.Background(), b.socket)
	if err != nil {
		return nil, err
	}
	b.conn = conn.Conn
	b.wg.Go(func() { b.readSignals(conn) })
	return b.conn, nil
}

// close ends the connection and waits for the goroutine that reads it.
func (b *bus) close() {
	b.mu.Lock()
	select {
	case <-b.closed:
	default:
		close(b.closed)
	}
	conn := b.conn
	b.mu.Unlock()
	if conn != nil {
		_ = conn.Close() // fails harmlessly if PID 1 has dropped the connection
	}
	b.wg.Wait()
}

// refreshSignal names the synthetic D-Bus signal that refreshUnitState queues. PID 1 never sends it.
const refreshSignal = "ganglion.LookedAt"

// readSignals passes signals to the watchers until the connection ends, and then
// reconnects. It first reads every watched unit, because signals are lost while
// there is no connection.
func (b *bus) readSignals(conn pid1.Conn) {
	for _, path := range b.watchedPaths() {
		b.refreshUnitState(conn, path)
	}
	b.deliverSignals(conn)

	for try := 0; ; try++ {
		if _, err := b.connection(); err == nil || errors.Is(err, ErrClosed) {
			return
		}
		pause := doubling.Nth(try, 5*time.Millisecond, time.Second)
		b.log.Warn("PID 1 has dropped the connection", "retry_in", pause)
		select {
		case <-b.closed:
			return
		case <-time.After(pause):
		}
	}
}

func (b *bus) deliverSignals(conn pid1.Conn) {
	for {
		select {
		case s, ok := <-conn.Signals:
			if !ok {
				return
			}
			b.deliverSignal(conn, s)
		case <-conn.Context().Done(): // needed if the connection ended before the signal channel was registered
			return
		}
	}
}

func (b *bus) watchedPaths() []dbus.ObjectPath {
	b.mu.Lock()
	defer b.mu.Unlock()
	paths := make([]dbus.ObjectPath, 0, len(b.watchers))
	for p := range b.watchers {
		paths = append(paths, p)
	}
	return paths
}

// refreshUnitState queries a unit's state and passes it to the unit's watcher. This makes up for missed D-Bus signals, such
// as "job finished" or "unit removed". The result is queued behind the signals already received, so that the watcher never
// sees a unit's removal before its exit.
func (b *bus) refreshUnitState(conn pid1.Conn, path dbus.ObjectPath) {
	if b.watcher(path) == nil {
		return
	}
	seen := &dbus.Signal{Name: refreshSignal, Path: path}
	for _, iface := range []string{pid1.Service, pid1.Unit} {
		var props map[string]dbus.Variant
		ctx, cancel := context.WithTimeout(context.Background(), reloadTimeout) // a long timeout, because PID 1 may already be in another daemon-reload
		err := conn.Object(pid1.Name, path).CallWithContext(ctx, pid1.Properties+"GetAll", 0, iface).Store(&props)
		cancel()
		if err != nil {
			b.log.Debug("read the state of a unit", "path", string(path), "error", err)
			return // the connection is lost again; all units are read again after the reconnect
		}
		seen.Body = append(seen.Body, props)
	}
	conn.Line.DeliverSignal("", "", seen)
}

// deliverRefreshedProps passes the service and unit properties that bus.refreshUnitState has read to a watcher.
func deliverRefreshedProps(w unitWatcher, service, unit any) {
	if props, ok := service.(map[string]dbus.Variant); ok {
		w.onPropertiesChanged(pid1.Service, props)
	}
	if props, ok := unit.(map[string]dbus.Variant); ok {
		w.onPropertiesChanged(pid1.Unit, props)
		deliverMissedSignal(w, props)
	}
}

// deliverMissedSignal derives from a unit's state the signal that w may have missed: the end of the start job, or the removal.
func deliverMissedSignal(w unitWatcher, props map[string]dbus.Variant) {
	switch u := unitStateOf(props); {
	case u.missing:
		w.onUnitRemoved()
	case u.active == "active":
		w.onJobDone("done")
	case u.isStopped():
		w.onJobDone("failed")
	}
}

func (b *bus) watcher(path dbus.ObjectPath) unitWatcher {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.watchers[path]
}

// deliverSignal passes a signal to the watcher of its unit, if there is one. PID 1 sends the signals of every unit of the host.
func (b *bus) deliverSignal(conn pid1.Conn, s *dbus.Signal) {
	switch s.Name {
	case refreshSignal:
		if w := b.watcher(s.Path); w != nil && len(s.Body) == 2 {
			deliverRefreshedProps(w, s.Body[0], s.Body[1])
		}
	case pid1.Properties + "PropertiesChanged":
		if len(s.Body) < 2 || !strings.HasPrefix(string(s.Path), string(pid1.Manager)+"/unit/ganglion") {
			return
		}
		iface, ok1 := s.Body[0].(string)
		props, ok2 := s.Body[1].(map[string]dbus.Variant)
		if w := b.watcher(s.Path); w != nil && ok1 && ok2 {
			w.onPropertiesChanged(iface, props)
		}
	case pid1.OfManager + "JobRemoved":
		if len(s.Body) < 4 {
			return
		}
		unit, ok1 := s.Body[2].(string)
		result, ok2 := s.Body[3].(string)
		if w := b.watcher(dbus.ObjectPath(objectPath(unit))); w != nil && ok1 && ok2 {
			w.onJobDone(result)
		}
	case pid1.OfManager + "UnitRemoved":
		if len(s.Body) < 2 {
			return
		}
		// PID 1 sends this for every unit on a reload, so ask whether the unit is
		// gone.
		if path, ok := s.Body[1].(dbus.ObjectPath); ok {
			b.refreshUnitState(conn, path)
		}
	}
}

// watch registers w for the signals about unit.
func (b *bus) watch(unit string, w unitWatcher) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.watchers[dbus.ObjectPath(objectPath(unit))] = w
}

func (b *bus) unwatch(unit string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.watchers, dbus.ObjectPath(objectPath(unit)))
}

// send calls a method of an object of PID 1 and stores its answer in out. During a daemon-reexec, send waits for PID 1
// and repeats a call that PID 1 has not read. It also repeats a call whose answer was lost, unless that could start a
// unit or send a signal twice.
func (b *bus) send(ctx context.Context, path dbus.ObjectPath, method string, args []any, out ...any) error {
	return b.sendWithin(ctx, pid1.CallTimeout, path, method, args, out...)
}

// sendWithin calls a method of PID 1 as send does. The timeout is for each try; the wait for PID 1's return has that of a reload.
func (b *bus) sendWithin(ctx context.Context, timeout time.Duration, path dbus.ObjectPath, method string, args []any, out ...any) error {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()

	repeatable := method != pid1.OfManager+"StartTransientUnit" && method != pid1.OfManager+"KillUnit"
	for try := 0; ; try++ {
		conn, err := b.connection()
		if err == nil {
			call, cancel := context.WithTimeout(ctx, timeout)
			err = conn.Object(pid1.Name, path).CallWithContext(call, method, 0, args...).Store(out...)
			cancel()
			if again := wasNotRead(err) || repeatable && isConnectionLost(err); !again {
				return err
			}
		} else if errors.Is(err, ErrClosed) || !b.wasConnected() {
			return err
		}

		select {
		case <-ctx.Done():
			return err
		case <-time.After(doubling.Nth(try, 5*time.Millisecond, 200*time.Millisecond)):
		}
	}
}

func (b *bus) wasConnected() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.conn != nil
}

// call calls a method of PID 1's Manager object and stores the answer in out.
func (b *bus) call(ctx context.Context, method string, args []any, out ...any) error {
	return b.send(ctx, pid1.Manager, pid1.OfManager+method, args, out...)
}

// unitProperties reads the properties of a unit: those of one interface, or all if iface is empty.
func (b *bus) unitProperties(ctx context.Context, unit, iface string) (props map[string]dbus.Variant, err error) {
	// The bus answers for any name: a unit that is not there is inactive.
	err = b.send(ctx, dbus.ObjectPath(objectPath(unit)), pid1.Properties+"GetAll", []any{iface}, &props)
	return props, err
}

// environment reads PID 1's own environment, which services inherit.
func (b *bus) environment(ctx context.Context) (env []string, err error) {
	var v dbus.Variant
	err = b.send(ctx, pid1.Manager, pid1.Properties+"Get", []any{strings.TrimSuffix(pid1.OfManager, "."), "Environment"}, &v)
	if err != nil {
		return nil, fmt.Errorf("read PID 1's environment: %w", err)
	}
	env, _ = v.Value().([]string)
	return env, nil
}

// isNoUnit reports whether err means that the unit does not exist.
func isNoUnit(err error) bool { return isBusError(err, "NoSuchUnit") || isBusError(err, "LoadFailed") }

func isBusError(err error, name string) bool {
	busErr, ok := errors.AsType[dbus.Error](err)
	return ok && busErr.Name == pid1.Name+"."+name
}

// wasNotRead reports whether PID 1 closed the connection without reading a call. Either the write fails, or the kernel
// resets the connection, which a Unix socket does only if its peer leaves data unread.
func wasNotRead(err error) bool {
	return errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
}

// isConnectionLost reports whether the connection ended before a call had its answer.
func isConnectionLost(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, dbus.ErrClosed)
}

func numberProp[T int32 | uint32 | uint64](props map[string]dbus.Variant, name string) T {
	n, _ := props[name].Value().(T)
	return n
}

func stringProp(props map[string]dbus.Variant, name string) string {
	s, _ := props[name].Value().(string)
	return s
}

func boolProp(props map[string]dbus.Variant, name string) bool {
	b, _ := props[name].Value().(bool)
	return b
}

func serviceStateOf(props map[string]dbus.Variant) serviceState {
	return serviceState{
		mainPID:   numberProp[uint32](props, "MainPID"),
		lastPID:   numberProp[uint32](props, "ExecMainPID"),
		code:      numberProp[int32](props, "ExecMainCode"),
		status:    numberProp[int32](props, "ExecMainStatus"),
		startUSec: numberProp[uint64](props, "ExecMainStartTimestampMonotonic"),
		exitUSec:  numberProp[uint64](props, "ExecMainExitTimestampMonotonic"),
		restarts:  numberProp[uint32](props, "NRestarts"),
		oom:       stringProp(props, "Result") == "oom-kill",
		remains:   boolProp(props, "RemainAfterExit"),
	}
}

func unitStateOf(props map[string]dbus.Variant) unitState {
	active := stringProp(props, "ActiveState")
	return unitState{
		active: active, sub: stringProp(props, "SubState"),
		unstarted:   active == "inactive" && numberProp[uint64](props, "InactiveExitTimestampMonotonic") == 0,
		changedUSec: numberProp[uint64](props, "StateChangeTimestampMonotonic"),
		missing:     stringProp(props, "LoadState") == "not-found",
	}
}
