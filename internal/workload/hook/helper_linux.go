package hook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// HelperCommand is the argument with which the agent's program calls RunHelper.
const HelperCommand = "hook-runner"

const (
	// accepted is what the helper writes first on the socket of a command. It is white space in JSON.
	accepted = "\n"
	// idleTimeout is how long a helper waits for the next command.
	idleTimeout = 3 * time.Minute
)

// helper is the process that runs the commands of a Runner.
type helper struct {
	control     *net.UnixConn
	program     string // path of this process's program
	idleTimeout time.Duration
	cgroups     cgroupParent
	// prepareDefaultUser is called before each command that names no user.
	prepareDefaultUser func() error
}

// RunHelper runs the commands that a Runner sends over the socket, until the Runner is closed or has been idle for some
// minutes. The process must be root, and the main process of a systemd unit. A failure of a command is no error.
func RunHelper(socket *os.File) error {
	conn, _ := net.FileConn(socket)
	control, ok := conn.(*net.UnixConn)
	if !ok {
		return fmt.Errorf("%s is started by the agent, with a socket as its input", HelperCommand)
	}
	defer control.Close()

	h := &helper{
		control: control, program: os.Args[0], idleTimeout: idleTimeout,
		cgroups: shareTasksOf(ownCgroupDir()), prepareDefaultUser: prepareDefaultUser,
	}
	if control.LocalAddr().Network() == "unix" { // an agent of 0.6, whose program was replaced, passes the socket of one command
		h.serveCommand(control)
		return nil
	}
	return h.serve()
}

// serve accepts commands until the control socket ends, and then waits for those that run.
func (h *helper) serve() error {
	var commands sync.WaitGroup
	defer commands.Wait()
	defer h.stopAccepting()
	program, _ := os.Stat(h.program)

	for {
		_ = h.control.SetReadDeadline(time.Now().Add(h.idleTimeout)) // fails only for a closed socket
		conn, err := h.receiveSocket()
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			h.stopAccepting()
			continue
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("receive a command: %w", err)
		}

		if now, err := os.Stat(h.program); err == nil && program != nil && !os.SameFile(program, now) {
			h.stopAccepting()
			conn.Close() // the Runner offers the command to a helper of the new program
			continue
		}
		commands.Go(func() { h.serveCommand(conn) })
	}
}

// stopAccepting makes the Runner's next offer fail. Offers that were sent already can still be read, and EOF follows them. Closing
// the socket would not do, because PID 1 keeps a descriptor of it.
func (h *helper) stopAccepting() { _ = h.control.CloseRead() }

// receiveSocket returns the socket of the next command.
func (h *helper) receiveSocket() (net.Conn, error) {
	rights := make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := h.control.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseSocketControlMessage(rights[:n])
	if err != nil || len(messages) != 1 {
		return nil, errors.New("the message has no descriptor")
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.New("the message has no descriptor")
	}

	socket := os.NewFile(uintptr(fds[0]), "command")
	defer socket.Close()
	return net.FileConn(socket)
}

// serveCommand runs the command that arrives on conn, and sends its result back. It kills the command when the other side
// closes the socket. A failed read or write means that the agent has withdrawn the command, or has ended.
func (h *helper) serveCommand(conn net.Conn) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer conn.Close()

	var c Command
	_, _ = io.WriteString(conn, accepted)
	if json.NewDecoder(conn).Decode(&c) != nil {
		return
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	watcher.Go(func() {
		_, _ = io.Copy(io.Discard, conn)
		cancel()
	})
	_ = json.NewEncoder(conn).Encode(h.execute(ctx, c))
}

func (h *helper) execute(ctx context.Context, c Command) Result {
	if c.User == "" {
		if err := h.prepareDefaultUser(); err != nil {
			return Result{Cause: err.Error()}
		}
	}

	e := newExecution(c, h.cgroups)
	result := e.resultOf(e.run(ctx))
	if e.started && !e.hadCgroup {
		h.stopAccepting() // only the end of the unit kills the processes that have left the command's process group
	}
	return result
}
