package senses

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Probe checks a copy once, and returns nil if the copy passes. A Probe returns when ctx ends, is safe for concurrent
// use, and leaves no connection or process behind.
type Probe func(ctx context.Context) error

// Target describes the copy that a probe checks.
type Target struct {
	// Addrs are the addresses at which the copy may listen. They are tried in order, so a copy that listens on only
	// one of them is still reached.
	Addrs []string
	// Dial, if set, is used instead of Addrs to connect to a port. The first of Addrs then serves only as the host in the
	// URL of an HTTP check.
	Dial func(ctx context.Context, port string) (net.Conn, error)
	// Ports are the copy's ports by name.
	Ports map[string]int
	// Exec runs a command in the copy's environment, and returns its combined output.
	Exec func(ctx context.Context, argv []string) ([]byte, error)
}

// NewProbe returns the probe for a check whose placeholders have been filled in. It returns an error for checks of
// type process and smoke, which have no probe.
func NewProbe(c intent.Check, t Target) (Probe, error) {
	switch c.Type {
	case intent.CheckHTTP:
		return newHTTPProbe(c, t)
	case intent.CheckTCP:
		return newTCPProbe(c, t)
	case intent.CheckExec:
		return newExecProbe(c, t)
	}
	return nil, fmt.Errorf("probe check of type %q: cannot; want http, tcp or exec", c.Type)
}

func newTCPProbe(c intent.Check, t Target) (Probe, error) {
	port, err := t.port(c.Port)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		conn, err := t.dial(ctx, port)
		if err != nil {
			return shortenError(err)
		}
		return conn.Close()
	}, nil
}

func newExecProbe(c intent.Check, t Target) (Probe, error) {
	if len(c.Command) == 0 || t.Exec == nil {
		return nil, errors.New("probe check of type exec: no command")
	}
	argv := slices.Clone(c.Command)
	return func(ctx context.Context) error {
		out, err := t.Exec(ctx, argv)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil && !errors.Is(err, accounts.ErrNoAnswer) {
			return shortenError(ctx.Err())
		}
		if line := firstLine(out); line != "" {
			return fmt.Errorf("%w: %s", err, line)
		}
		return err
	}, nil
}

// port returns the number of the named port. An empty name selects the copy's only port.
func (t Target) port(name string) (string, error) {
	if len(t.Addrs) == 0 {
		return "", errors.New("probe port: the copy has no address")
	}
	if name == "" && len(t.Ports) == 1 {
		for _, p := range t.Ports {
			return strconv.Itoa(p), nil
		}
	}
	if p, ok := t.Ports[name]; ok {
		return strconv.Itoa(p), nil
	}
	if name == "" {
		return "", fmt.Errorf("probe port: the check names none, and the app has %d", len(t.Ports))
	}
	return "", fmt.Errorf("probe port %q: the app has no such port", name)
}

// dial connects to the first of the copy's addresses that accepts, and returns the first error if none does. A probe must
// never reach another host by mistake. So dial binds the socket to the address that it connects to, which fails unless that
// address is local.
func (t Target) dial(ctx context.Context, port string) (net.Conn, error) {
	if t.Dial != nil {
		return t.Dial(ctx, port)
	}
	var first error
	for _, addr := range t.Addrs {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(addr)}}
		conn, err := d.DialContext(ctx, "tcp", net.JoinHostPort(addr, port))
		if err == nil {
			return conn, nil
		}
		if first == nil || errors.Is(first, syscall.EADDRNOTAVAIL) {
			first = err
		}
	}
	return nil, first
}

// shortenError reduces a network error to one readable line that still wraps the cause.
func shortenError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("no answer in time: %w", context.DeadlineExceeded)
	}
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}

// firstLine returns the first non-empty line of a program's output, truncated and
// without unprintable characters.
func firstLine(out []byte) string {
	const most = 200
	for line := range strings.Lines(string(out)) {
		if line = printableLine(line); line == "" {
			continue
		}
		return clip.Runes(line, most)
	}
	return ""
}

// printableLine replaces the characters of a line that cannot be printed by spaces, and trims the line.
func printableLine(line string) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, line))
}
