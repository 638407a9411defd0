//go:build linux

package main

import (
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestSignalEndsAnyWait(t *testing.T) {
	// Each function makes the command wait. The function that it returns blocks until the command has begun to wait.
	type wait func(t *testing.T, cmd *exec.Cmd) (await func())
	unfinishedInput := func(t *testing.T, cmd *exec.Cmd) func() {
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		return func() { writeUntilRead(t, in.(*os.File)) }
	}
	unfinishedFIFO := func(t *testing.T, cmd *exec.Cmd) func() {
		path := filepath.Join(cmd.Dir, "fifo")
		if err := unix.Mkfifo(path, 0o600); err != nil {
			t.Fatal(err)
		}
		fifo, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { fifo.Close() })
		return func() { writeUntilRead(t, fifo) }
	}
	question := func(t *testing.T, cmd *exec.Cmd) func() {
		screen, tty, err := pty.Open()
		if err != nil {
			t.Skip("no terminal:", err)
		}
		t.Cleanup(func() { screen.Close(); tty.Close() })
		cmd.Stdin, cmd.Stderr = tty, tty
		return func() { _, _ = io.ReadFull(screen, make([]byte, 1)) }
	}
	silentAgent := func(t *testing.T, cmd *exec.Cmd) func() {
		socket, err := net.Listen("unix", filepath.Join(cmd.Dir, "s"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { socket.Close() })
		return func() {
			if conn, err := socket.Accept(); err == nil {
				t.Cleanup(func() { conn.Close() })
			}
		}
	}

	for _, c := range []struct {
		line   string
		wait   wait
		signal syscall.Signal
	}{
		{"fmt -", unfinishedInput, syscall.SIGINT},
		{"validate -", unfinishedInput, syscall.SIGTERM},
		{"convert -", unfinishedInput, syscall.SIGHUP},
		{"snapshot inspect -", unfinishedInput, syscall.SIGINT},
		{"secret set key --yes", unfinishedInput, syscall.SIGTERM},
		{"join h1 --token-file fifo", unfinishedFIFO, syscall.SIGTERM},
		{"secret delete key", question, syscall.SIGINT},
		{"hosts", silentAgent, syscall.SIGINT},
	} {
		t.Run(c.line, func(t *testing.T) {
			t.Parallel()
			dir, err := os.MkdirTemp("", "signal") // the path of a socket must be short
			if err != nil {
				t.Fatal(err)
			}
			defer os.RemoveAll(dir)
			ctx, cancel := context.WithTimeout(t.Context(), waittest.Timeout)
			defer cancel()

			cmd := exec.CommandContext(ctx, "/proc/self/exe", strings.Fields(c.line)...)
			cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "GANGLION_ADDR=unix:" + filepath.Join(dir, "s")}
			await := c.wait(t, cmd)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			await()
			if err := cmd.Process.Signal(c.signal); err != nil {
				t.Fatal(err)
			}
			if err := cmd.Wait(); err == nil || ctx.Err() != nil {
				t.Errorf("after %v: %v; want a failure at once", c.signal, err)
			}
		})
	}
}

// writeUntilRead writes one byte to a pipe, and returns when the reader has taken it.
func writeUntilRead(t *testing.T, pipe *os.File) {
	t.Helper()
	if _, err := pipe.WriteString("#"); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the command reads its input", func() bool {
		n, err := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ)
		return err == nil && n == 0
	})
}
