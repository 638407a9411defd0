//go:build linux

package qemu

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// agent is a client of qemu-guest-agent, which runs commands in the guest. The protocol is one
// JSON object each way. A request that is sent before the guest has booted waits in the socket.
type agent struct {
	socket string
	ended  chan struct{} // closed when qemu has ended

	mu      sync.Mutex // held for one request and its reply
	conn    net.Conn
	replies *json.Decoder
}

// execStatus is the state of a command.
type execStatus struct {
	Exited bool   `json:"exited"`
	Code   int    `json:"exitcode"`
	Signal int    `json:"signal"`
	Stdout []byte `json:"out-data"`
	Stderr []byte `json:"err-data"`
}

func (a *agent) exec(ctx context.Context, argv []string) (st execStatus, err error) {
	var process struct {
		Pid int `json:"pid"`
	}
	err = a.call(ctx, "guest-exec", map[string]any{"path": argv[0], "arg": argv[1:], "capture-output": true}, &process)
	for err == nil && !st.Exited {
		if err = a.pause(ctx); err == nil {
			err = a.call(ctx, "guest-exec-status", process, &st)
		}
	}
	return st, err
}

// call sends a request. It awaits the reply even if ctx ends, so that no later call gets it.
func (a *agent) call(ctx context.Context, command string, arguments, result any) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.conn == nil {
		if conn, err := net.Dial("unix", a.socket); err == nil {
			a.conn, a.replies = conn, json.NewDecoder(conn)
		} else if stop := a.pause(ctx); stop != nil {
			return errors.Join(stop, err)
		}
	}
	_ = a.conn.SetDeadline(time.Now().Add(Patience))
	if err := json.NewEncoder(a.conn).Encode(map[string]any{"execute": command, "arguments": arguments}); err != nil {
		return err
	}
	reply := struct {
		Return any
		Error  *struct{ Desc string }
	}{Return: result}
	if err := a.replies.Decode(&reply); err != nil {
		return err
	}
	if reply.Error != nil {
		return fmt.Errorf("%s: %s", command, reply.Error.Desc)
	}
	return nil
}

// pause waits between two polls.
func (a *agent) pause(ctx context.Context) error {
	select {
	case <-time.After(200 * time.Millisecond):
		return nil
	case <-a.ended:
		return errors.New("qemu has ended")
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (a *agent) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conn != nil {
		a.conn.Close()
	}
}
