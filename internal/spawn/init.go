//go:build linux

package spawn

import (
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// InitName is the name of an init in lists of processes.
const InitName = "ganglion-init"

// initSize bounds the length of initCode.
const initSize = 320

// The descriptors of an init. initCode knows initSignals.
const initProgram, initSignals = 3, 4

// initFile holds the program of all inits of this process, once there is one.
var initFile struct {
	sync.Mutex
	*os.File
}

// openInit returns a file in memory with initCode as an executable. Its seals keep an init's
// namespace from changing it through /proc/1/exe.
func openInit() (*os.File, error) {
	initFile.Lock()
	defer initFile.Unlock()
	if initFile.File != nil {
		return initFile.File, nil
	}
	const flags = unix.MFD_CLOEXEC | unix.MFD_ALLOW_SEALING
	fd, err := unix.MemfdCreate(InitName, flags|unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // before Linux 6.3
		fd, err = unix.MemfdCreate(InitName, flags)
	}
	if err != nil {
		return nil, fmt.Errorf("make the program of an init in memory: %w", err)
	}
	f := os.NewFile(uintptr(fd), InitName)
	if _, err = f.Write(initELF()); err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write the program of an init: %w", err), f.Close())
	}
	initFile.File = f
	return f, nil
}

// CanInit reports whether this host runs an init. The sysctl vm.memfd_noexec can forbid it.
func CanInit() bool {
	_, err := openInit()
	return !errors.Is(err, unix.EACCES)
}

func initELF() []byte {
	const address = 0x400000
	var file struct {
		Header   elf.Header64
		Segments [2]elf.Prog64
		Code     [initSize]byte
	}
	machine, size := elf.EM_X86_64, uint64(unsafe.Sizeof(file))
	if runtime.GOARCH == "arm64" {
		machine = elf.EM_AARCH64
	}
	file.Header = elf.Header64{
		Ident: [16]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)},
		Type:  uint16(elf.ET_EXEC), Machine: uint16(machine), Version: uint32(elf.EV_CURRENT), Entry: address + uint64(unsafe.Offsetof(file.Code)),
		Phoff: uint64(unsafe.Offsetof(file.Segments)), Ehsize: uint16(unsafe.Sizeof(file.Header)), Phentsize: uint16(unsafe.Sizeof(elf.Prog64{})), Phnum: 2,
	}
	file.Segments = [2]elf.Prog64{
		{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_R | elf.PF_X), Vaddr: address, Filesz: size, Memsz: size, Align: 1 << 16},
		{Type: uint32(elf.PT_GNU_STACK), Flags: uint32(elf.PF_R | elf.PF_W)},
	}
	file.Code = *initAddress()
	b, _ := binary.Append(nil, binary.LittleEndian, &file) // all fields have a fixed size
	return b
}

// AddInit ends the script of a process with Attr.NewPID: it closes all but the standard streams, and
// executes a program of one page. prepare runs between the two.
//
// The init waits for the end of its standard input. By then the caller has started process 2 in the
// namespace, which thus stays the caller's child. The init reaps orphans, and passes each signal from
// inside the namespace to process 2. It exits when process 2 and all orphans have ended.
func (s *Script) AddInit(prepare *Script, env []string) error {
	program, err := openInit()
	if err != nil {
		return err
	}
	const step, ignore = "start the init", 1
	passed := new(^uint64(1 << (unix.SIGCHLD - 1)))
	s.Add(step, unix.SYS_DUP3, program.Fd(), initProgram, unix.O_CLOEXEC).Tolerate(unix.EINVAL) // it is there already
	s.Add(step, unix.SYS_CLOSE_RANGE, initSignals, math.MaxInt32, 0)
	s.Add(step, unix.SYS_RT_SIGACTION, unix.SIGCHLD, &[4]uint64{ignore}, 0, 8) // the kernel then reaps
	s.Add(step, unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK, passed, 0, 8)
	s.Add(step, unix.SYS_SIGNALFD4, -1, passed, 8, unix.SFD_NONBLOCK) // gets the lowest free number
	s.Append(prepare)
	s.Add(step, unix.SYS_EXECVEAT, initProgram, "", s.Strings(step, []string{InitName}), s.Strings(step, env), unix.AT_EMPTY_PATH)
	return nil
}
