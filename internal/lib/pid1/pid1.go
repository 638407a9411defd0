// Package pid1 is a D-Bus client for the host's systemd, the process with PID 1.
package pid1

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/godbus/dbus/v5"
)

// Socket is systemd's private socket. It needs no bus daemon, exists for as long as PID 1
// does, and admits only root.
const Socket = "/run/systemd/private"

// D-Bus names of systemd. OfManager and Properties end with a dot, so that a method name can be appended.
const (
	Name       = "org.freedesktop.systemd1"
	Manager    = dbus.ObjectPath("/org/freedesktop/systemd1")
	OfManager  = Name + ".Manager."
	Unit       = Name + ".Unit"
	Service    = Name + ".Service"
	Properties = "org.freedesktop.DBus.Properties."
)

// CallTimeout is the default timeout of a D-Bus call to systemd. A healthy systemd answers within milliseconds.
const CallTimeout = 10 * time.Second

// pingInterval is how long Dial waits for an answer from PID 1 before it pings again.
const pingInterval = 50 * time.Millisecond

// Conn is a connection to PID 1.
type Conn struct {
	*dbus.Conn
	// Signals delivers the signals of PID 1 in order. The caller must receive them, or they
	// pile up in memory.
	Signals <-chan *dbus.Signal
	// Line is the queue that feeds the Signals channel. A caller may insert a synthetic signal here, which arrives after all
	// signals received so far.
	Line dbus.SignalHandler
}

// Dial connects to systemd at the given socket, and waits until it answers. The connection lasts until ctx ends or it is closed.
func Dial(ctx context.Context, socket string) (Conn, error) {
	line := dbus.NewSequentialSignalHandler()
	conn, err := dbus.Dial("unix:path="+socket, dbus.WithSignalHandler(line), dbus.WithContext(ctx))
	if err != nil {
		return Conn{}, fmt.Errorf("connect to PID 1: %w", err)
	}
	if err = conn.Auth([]dbus.Auth{dbus.AuthExternal(strconv.Itoa(os.Getuid()))}); err == nil {
		err = pingUntilAnswered(ctx, conn)
	}
	if err != nil {
		return Conn{}, errors.Join(fmt.Errorf("connect to PID 1: %w", cmp.Or(ctx.Err(), err)), conn.Close())
	}
	signals := make(chan *dbus.Signal, 64)
	conn.Signal(signals)
	return Conn{conn, signals, line}, nil
}

// pingUntilAnswered makes a new connection ready for calls. PID 1 mishandles a message that arrives together with the end of
// the authentication. If it has a descriptor, PID 1 drops the connection. If it is short, PID 1 handles it only when the next
// message comes, so one ping is not enough.
func pingUntilAnswered(ctx context.Context, c *dbus.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	answers := make(chan *dbus.Call, CallTimeout/pingInterval+2)
	retry := time.NewTicker(pingInterval)
	defer retry.Stop()
	for {
		c.Object(Name, Manager).GoWithContext(ctx, "org.freedesktop.DBus.Peer.Ping", 0, answers)
		select {
		case call := <-answers:
			return call.Err
		case <-retry.C:
		}
	}
}

// IsHostShuttingDown reports whether the host is on its way to a reboot or a power-off.
func IsHostShuttingDown(ctx context.Context) (bool, error) {
	c, err := Dial(ctx, Socket)
	if err != nil {
		return false, err
	}
	defer c.Close()
	var state string
	if err := c.Object(Name, Manager).CallWithContext(ctx, Properties+"Get", 0, Name+".Manager", "SystemState").Store(&state); err != nil {
		return false, fmt.Errorf("read the state of PID 1: %w", err)
	}
	return state == "stopping", nil
}

// IsOwnUnitStopping reports whether the unit of this process is being stopped, as opposed to restarted.
func IsOwnUnitStopping(ctx context.Context) (bool, error) {
	c, err := Dial(ctx, Socket)
	if err != nil {
		return false, err
	}
	defer c.Close()

	var unit dbus.ObjectPath
	var job struct {
		ID   uint32 // id of the unit's pending systemd job; 0 if there is none
		Path dbus.ObjectPath
	}
	var kind string

	err = c.Object(Name, Manager).CallWithContext(ctx, OfManager+"GetUnitByPID", 0, uint32(os.Getpid())).Store(&unit)
	if err == nil {
		err = c.Object(Name, unit).CallWithContext(ctx, Properties+"Get", 0, Unit, "Job").Store(&job)
	}
	if err == nil && job.ID != 0 {
		err = c.Object(Name, job.Path).CallWithContext(ctx, Properties+"Get", 0, Name+".Job", "JobType").Store(&kind)
	}
	if err != nil {
		return false, fmt.Errorf("read the job of this unit: %w", err)
	}
	return kind == "stop", nil
}
