// Guest is the program of the sandbox's tests. The first line of its input selects what it does.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

var kept [][]byte

func main() {
	in := bufio.NewReader(os.Stdin)
	line, _ := in.ReadString('\n')
	verb, arg, _ := strings.Cut(strings.TrimSpace(line), " ")
	n, _ := strconv.Atoi(arg)
	switch verb {
	case "echo":
		io.Copy(os.Stdout, in)
	case "json":
		var v any
		check(json.NewDecoder(in).Decode(&v))
		check(json.NewEncoder(os.Stdout).Encode(v))
	case "hang":
		time.Sleep(time.Hour)
	case "fork":
		_, err := syscall.ForkExec(arg, []string{arg, "-h"}, nil)
		check(err)
	case "exec":
		check(syscall.Exec(arg, []string{arg, "-h"}, nil))
	case "threads":
		var started sync.WaitGroup
		for range n {
			started.Add(1)
			go func() { runtime.LockOSThread(); started.Done(); time.Sleep(time.Hour) }()
		}
		started.Wait()
	case "print": // 1 GB, to descriptor n
		for block := make([]byte, 1<<20); n > 0 && len(kept) < 1000; kept = append(kept, nil) {
			syscall.Write(n, block)
		}
	case "grow": // n MiB, in small pieces
		for range n {
			kept = append(kept, touch(make([]byte, 1<<20)))
		}
	case "allocate": // n MiB at once
		kept = append(kept, touch(make([]byte, n<<20)))
	case "protect": // n MiB that are read-only after their use, which RLIMIT_DATA does not count
		for range n {
			b, err := unix.Mmap(-1, 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
			check(err)
			check(unix.Mprotect(touch(b), unix.PROT_READ))
		}
		time.Sleep(time.Hour)
	case "leave": // the main thread ends, and the others stay
		syscall.Syscall(unix.SYS_EXIT, 0, 0, 0)
	case "panic":
		fmt.Fprintln(os.Stderr, "a line of the log")
		strings.Repeat("x", -1-n)
	case "fail":
		io.Copy(os.Stderr, in)
		os.Exit(n)
	case "read":
		_, err := os.ReadFile(arg)
		check(err)
	case "stat":
		_, err := os.Stat(arg)
		check(err)
	case "connect":
		_, err := net.Dial("tcp", arg)
		check(err)
	case "signal":
		check(unix.Kill(n, 0))
	case "trace":
		_, _, errno := unix.Syscall(unix.SYS_PTRACE, unix.PTRACE_TRACEME, 0, 0)
		check(errno)
	case "share":
		_, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ, unix.MAP_ANON|unix.MAP_SHARED)
		check(err)
	case "memfd":
		_, err := unix.MemfdCreate("x", 0)
		check(err)
	case "uring":
		_, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 0, 0, 0)
		check(errno)
	case "environment":
		fmt.Print(os.Environ())
	}
}

func init() { runtime.LockOSThread() }

func touch(b []byte) []byte {
	for i := 0; i < len(b); i += 4096 {
		b[i] = 1
	}
	return b
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
