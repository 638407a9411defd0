package sshroot

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// firstAnswerTimeout is how long an agent may take to answer the first request on a connection.
const firstAnswerTimeout = 30 * time.Second

// Transport returns an HTTP transport that reaches an agent's socket through ssh. It tries the destinations until an agent
// answers. Those with the fewest past failures go first, and among them the root logins. If meshID is not empty, agents of
// other meshes are skipped.
func (p *Pool) Transport(meshID string, dests func() []string) *http.Transport {
	d := &dialer{pool: p, meshID: meshID, dests: dests, failures: map[string]int{}}
	return &http.Transport{DialContext: d.dial, DisableCompression: true}
}

// Agent returns a client of the agent at one destination.
func (p *Pool) Agent(dest string) *wire.Client {
	return wire.New("http://agent", p.Transport("", func() []string { return []string{dest} }), dest)
}

// FindReachableDestination returns the destination that Transport would connect to.
func (p *Pool) FindReachableDestination(ctx context.Context, meshID string, dests func() []string) (string, error) {
	conn, err := p.Transport(meshID, dests).DialContext(ctx, "", "")
	if err != nil {
		return "", err
	}
	return conn.(*sshProcess).dest, conn.Close()
}

type dialer struct {
	pool   *Pool
	meshID string
	dests  func() []string

	mu       sync.Mutex
	failures map[string]int
}

func (d *dialer) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	var faults []string
	dests := slices.SortedStableFunc(slices.Values(d.dests()), func(a, b string) int {
		return cmp.Or(d.failures[a]-d.failures[b], rootFirstSortKey(a)-rootFirstSortKey(b))
	})
	for _, dest := range dests {
		conn, err := d.openRelay(ctx, dest)
		switch {
		case err == nil && len(faults) > 0:
			d.pool.Notify(strings.Join(faults, "; ") + "; going on with " + dest)
			return conn, nil
		case err == nil:
			return conn, nil
		case errors.Is(err, context.Canceled): // includes the user canceling sudo's password prompt
			return nil, api.Errorf(api.CodeDenied, "connect agent at %s: %v", dest, err)
		}
		d.failures[dest]++
		faults = append(faults, dest+": "+err.Error())
	}
	return nil, api.Errorf(api.CodeInternal, "connect agent at %s",
		cmp.Or(strings.Join(faults, "; "), "a host: no destination of ssh is known; name one with --ssh"))
}

// rootFirstSortKey returns a sort key: 0 for a destination that logs in as root, and 1 for any other, where sudo may ask for a
// password.
func rootFirstSortKey(dest string) int {
	if strings.HasPrefix(strings.TrimPrefix(dest, "ssh://"), "root@") {
		return 0
	}
	return 1
}

func (d *dialer) openRelay(ctx context.Context, dest string) (net.Conn, error) {
	proc, err := d.pool.startScript(ctx, dest, Script{Text: "exec ganglion relay"})
	if err != nil {
		return nil, err
	}

	v, err := askVersion(proc)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errors.New("its agent does not answer")
	case err != nil:
		_ = proc.CloseWrite() // ends the relay if it still runs
		err = cmp.Or(proc.wait(), err)
		if exit, ok := errors.AsType[*ExitError](err); ok && exit.Code == exitNotFound {
			err = fmt.Errorf("ganglion is not installed; run ganglion add %s", dest)
		}
	case d.meshID != "" && v.MeshID != d.meshID:
		err = errors.New("it is no longer a host of this mesh")
	default:
		return proc, nil
	}
	proc.Close()
	return nil, err
}

// askVersion requests the agent's version on a raw connection, and leaves the connection ready for the next request.
func askVersion(conn net.Conn) (v api.Version, err error) {
	_ = conn.SetDeadline(time.Now().Add(firstAnswerTimeout)) // if the connection is broken, the read below fails too
	_, _ = io.WriteString(conn, "GET /v1/version HTTP/1.1\r\nHost: agent\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return v, err
	}
	err = json.NewDecoder(resp.Body).Decode(&v)
	return v, cmp.Or(err, resp.Body.Close(), conn.SetDeadline(time.Time{}))
}
