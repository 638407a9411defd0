//go:build linux

package transfer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"os"
	"regexp"
	"strconv"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tracepoint is the description of a tracepoint of the kernel, from tracefs.
type tracepoint string

// readTracepoint reads the description of a tracepoint such as "block/block_bio_queue". If the host has not mounted tracefs,
// it uses a mount that is attached nowhere, and ends with the call.
func readTracepoint(name string) (tracepoint, error) {
	format := "/events/" + name + "/format"
	text, err := os.ReadFile("/sys/kernel/tracing" + format)
	if !errors.Is(err, fs.ErrNotExist) {
		return tracepoint(text), err
	}

	config, err := unix.Fsopen("tracefs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return "", fmt.Errorf("open tracefs: %w", err)
	}
	defer unix.Close(config)
	if err := unix.FsconfigCreate(config); err != nil {
		return "", fmt.Errorf("open tracefs: %w", err)
	}
	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
	if err != nil {
		return "", fmt.Errorf("open tracefs: %w", err)
	}
	defer unix.Close(mount)
	text, err = os.ReadFile("/proc/self/fd/" + strconv.Itoa(mount) + format)
	return tracepoint(text), err
}

// number returns the number that the group in pattern matches.
func (t tracepoint) number(pattern string) (int, error) {
	match := regexp.MustCompile(pattern).FindStringSubmatch(string(t))
	if match == nil {
		return 0, fmt.Errorf("the tracepoint's format has no %q", pattern)
	}
	return strconv.Atoi(match[1])
}

func (t tracepoint) id() (int, error) { return t.number(`(?m)^ID: (\d+)$`) }

// offset returns the position of a field in an event, if the field has the expected size.
func (t tracepoint) offset(field string, size int) (int, error) {
	return t.number(fmt.Sprintf(` %s;\toffset:(\d+);\tsize:%d;`, field, size))
}

// traceFilter selects events of the tracepoint with that ID, by an expression of the kernel's filter language.
type traceFilter struct {
	id         int
	expression string
}

// traceRing receives the events of one CPU.
type traceRing struct {
	fds []int
	mem []byte // a page of control data, and then the ring
}

// traceRingSize shares 4 MiB among the rings of all CPUs. A size must be a power of two.
func traceRingSize(cpus int) int { return max(4<<20>>bits.Len(uint(cpus-1)), 256<<10) }

// openTraceRing starts to record the selected events of a CPU.
func openTraceRing(cpu, size int, filters ...traceFilter) (*traceRing, error) {
	r := &traceRing{}
	for _, filter := range filters {
		if err := r.subscribe(cpu, size, filter); err != nil {
			r.close()
			return nil, fmt.Errorf("trace CPU %d: %w", cpu, err)
		}
	}
	return r, nil
}

func (r *traceRing) subscribe(cpu, size int, filter traceFilter) error {
	attr := unix.PerfEventAttr{
		Type: unix.PERF_TYPE_TRACEPOINT, Size: unix.PERF_ATTR_SIZE_VER1, Config: uint64(filter.id),
		Sample: 1, Sample_type: unix.PERF_SAMPLE_RAW, Bits: unix.PerfBitDisabled,
	}
	fd, err := unix.PerfEventOpen(&attr, -1, cpu, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return err
	}
	r.fds = append(r.fds, fd)

	expression := append([]byte(filter.expression), 0)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.PERF_EVENT_IOC_SET_FILTER, uintptr(unsafe.Pointer(&expression[0]))); errno != 0 {
		return errno
	}
	if r.mem == nil {
		r.mem, err = unix.Mmap(fd, 0, os.Getpagesize()+size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	} else {
		err = unix.IoctlSetInt(fd, unix.PERF_EVENT_IOC_SET_OUTPUT, r.fds[0])
	}
	if err != nil {
		return err
	}
	return unix.IoctlSetInt(fd, unix.PERF_EVENT_IOC_ENABLE, 0)
}

func (r *traceRing) close() {
	if r.mem != nil {
		_ = unix.Munmap(r.mem) // fails only for an address that is not mapped
	}
	for _, fd := range r.fds {
		unix.Close(fd)
	}
}

var errEventsLost = errors.New("the kernel has dropped events")

// drain calls f with each event that the kernel has recorded before the call. It fails if an event may be missing.
func (r *traceRing) drain(f func(event []byte) error) error {
	const header = 12 // perf_event_header, and the size of the event
	var record [256]byte
	control, ring := (*unix.PerfEventMmapPage)(unsafe.Pointer(&r.mem[0])), r.mem[os.Getpagesize():]
	size, tail, head := uint64(len(ring)), control.Data_tail, atomic.LoadUint64(&control.Data_head)
	for at := tail; at < head; {
		start := ring[at%size:] // records are aligned, so the first 8 bytes do not wrap around
		kind, n := binary.NativeEndian.Uint32(start), int(binary.NativeEndian.Uint16(start[6:]))
		if kind != unix.PERF_RECORD_SAMPLE || n <= header || n > len(record) {
			return errEventsLost
		}
		copy(record[copy(record[:n], start):n], ring)
		if err := f(record[header:n]); err != nil {
			return err
		}
		at += uint64(n)
	}

	// The kernel reports a loss only with the next event that fits, so a ring that may have been full counts as one.
	atomic.StoreUint64(&control.Data_tail, head)
	if atomic.LoadUint64(&control.Data_head)-tail > size-2*uint64(len(record)) {
		return errEventsLost
	}
	return nil
}
