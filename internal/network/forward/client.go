package forward

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/helperproc"
)

// responseTimeout bounds how long a forwarder may take to start, and to answer a list of routes.
const responseTimeout = 10 * time.Second

// ErrNoCommand is returned by Apply if a forwarder is needed and the Client cannot start one.
var ErrNoCommand = errors.New("no command line is set")

// Client controls the forwarder process of one data directory. It is not safe for concurrent use.
type Client struct {
	Dir     string
	Command []string // command line that starts a forwarder, to which Dir is appended; empty: none can start
	Ended   func()   // called from another goroutine when the forwarder has ended

	conn    net.Conn    // nil: not connected
	answers chan answer // closed when conn has ended
	child   *exec.Cmd   // the forwarder, if this process started it
	sent    []byte      // JSON of the routes that the forwarder last accepted
}

// Running reports whether a forwarder runs, and connects to it.
func (c *Client) Running() bool {
	if c.conn != nil {
		select {
		case _, open := <-c.answers:
			if !open {
				c.disconnect(true)
			}
		default:
		}
	}
	return c.conn != nil || c.dial() == nil
}

// Apply sends the forwarder its routes, and starts it if necessary. It returns once the forwarder listens on them. An empty
// list makes the forwarder exit.
func (c *Client) Apply(routes []Route) error {
	if !c.Running() {
		if len(routes) == 0 {
			return nil
		}
		if err := c.start(); err != nil {
			return fmt.Errorf("start forwarder: %w", err)
		}
	}

	line, err := json.Marshal(routes)
	if err != nil || bytes.Equal(line, c.sent) {
		return err
	}

	c.sent = nil
	a, err := c.sendRoutes(append(line, '\n'))
	switch {
	case err != nil:
		c.disconnect(true)
		return fmt.Errorf("send routes to the forwarder: %w", err)
	case len(routes) == 0:
		c.disconnect(true)
	case a.Error != "":
		return fmt.Errorf("forwarder: %s", a.Error)
	default:
		c.sent = line
	}
	return nil
}

func (c *Client) sendRoutes(line []byte) (answer, error) {
	_ = c.conn.SetWriteDeadline(time.Now().Add(responseTimeout))
	if _, err := c.conn.Write(line); err != nil {
		return answer{}, err
	}
	select {
	case a, open := <-c.answers:
		if !open {
			return a, io.ErrUnexpectedEOF
		}
		return a, nil
	case <-time.After(responseTimeout):
		return answer{}, os.ErrDeadlineExceeded
	}
}

// Close disconnects, and leaves the forwarder running.
func (c *Client) Close() { c.disconnect(false) }

// disconnect closes the control connection. With kill it also kills and reaps a forwarder that this process started.
func (c *Client) disconnect(kill bool) {
	if c.conn != nil {
		c.conn.Close()
		for range c.answers { // drain the channel until the reading goroutine has ended
		}
	}
	if c.child != nil && kill {
		_ = c.child.Process.Kill()
		_ = c.child.Wait()
	}
	c.conn, c.child, c.sent = nil, nil, nil
}

func (c *Client) dial() error {
	conn, err := helperproc.Dial(context.Background(), filepath.Join(c.Dir, socketName))
	if err != nil {
		return err
	}
	answers := make(chan answer, 1)
	c.conn, c.answers = conn, answers
	go func() {
		lines := json.NewDecoder(conn)
		for a := (answer{}); lines.Decode(&a) == nil; a = (answer{}) {
			answers <- a
		}
		close(answers)
		c.Ended()
	}()
	return nil
}

// start runs a forwarder in its own session, and connects to it. The forwarder closes its standard output once it listens,
// or writes there why it cannot.
func (c *Client) start() error {
	if len(c.Command) == 0 {
		return ErrNoCommand
	}
	output, input, err := os.Pipe()
	if err != nil {
		return err
	}
	defer output.Close()

	c.child = helperproc.Command(append(slices.Clone(c.Command), c.Dir))
	c.child.Stdout = input
	err = c.child.Start()
	input.Close()
	if err != nil {
		c.child = nil
		return err
	}

	_ = output.SetReadDeadline(time.Now().Add(responseTimeout))
	why, _ := bufio.NewReader(io.LimitReader(output, 512)).ReadBytes('\n')
	if err = c.dial(); err == nil {
		return nil
	}
	c.disconnect(true)
	if len(why) > 0 {
		return errors.New(string(bytes.TrimSpace(why)))
	}
	return err
}
