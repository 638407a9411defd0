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

// InitName is the process name of the minimal init, which is process 1 of a container; see Script.AddInit.
const InitName = "ganglion-init"

// initSize bounds the length of initCode.
const initSize = 320

// Fixed file descriptor numbers in a container's init process: one for its executable, and one for its signalfd. The
// assembly code of the init process depends on the signalfd's number.
const initExecutableFD, initSignals = 3, 4

// initFile caches the in-memory executable that all inits started by this process share.
var initFile struct {
	sync.Mutex
	*os.File
}

// openInitExecutable returns an in-memory executable with initCode. The file is sealed, so that a container cannot change it
// through /proc/1/exe.
func openInitExecutable() (*os.File, error) {
	initFile.Lock()
	defer initFile.Unlock()
	if initFile.File != nil {
		return initFile.File, nil
	}

	const flags = unix.MFD_CLOEXEC | unix.MFD_ALLOW_SEALING
	fd, err := unix.MemfdCreate(InitName, flags|unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // kernels before Linux 6.3 do not know MFD_EXEC
		fd, err = unix.MemfdCreate(InitName, flags)
	}
	if err != nil {
		return nil, fmt.Errorf("make the program of an init in memory: %w", err)
	}

	f := os.NewFile(uintptr(fd), InitName)
	if _, err = f.Write(buildInitELF()); err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write the program of an init: %w", err), f.Close())
	}
	initFile.File = f
	return f, nil
}

// CanRunContainerInit reports whether this host can run the in-memory init. The sysctl vm.memfd_noexec can forbid it.
func CanRunContainerInit() bool {
	_, err := openInitExecutable()
	return !errors.Is(err, unix.EACCES)
}

func buildInitELF() []byte {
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
	b, _ := binary.Append(nil, binary.LittleEndian, &file) // cannot fail: all fields have a fixed size
	return b
}

// AddInit appends the system calls that turn a child into the init process of its PID namespace. The child must be started
// with Attr.NewPID. It closes all descriptors but the standard streams, and runs the given setup script. Then it executes a
// minimal init program that fits in one page.
//
// The init first waits for EOF on its standard input. By then the caller must have started the main process as PID 2 of the
// namespace; that process is thus the caller's child, not the init's. The init reaps orphans, and forwards each signal from
// inside the namespace to PID 2. It exits when PID 2 and all orphans have ended.
func (s *Script) AddInit(setup *Script, env []string) error {
	program, err := openInitExecutable()
	if err != nil {
		return err
	}
	const step, ignore = "start the init", 1
	forwardedSignals := new(^uint64(1 << (unix.SIGCHLD - 1)))
	s.Add(step, unix.SYS_DUP3, program.Fd(), initExecutableFD, unix.O_CLOEXEC).Tolerate(unix.EINVAL) // the descriptor already has that number
	s.Add(step, unix.SYS_CLOSE_RANGE, initSignals, math.MaxInt32, 0)
	s.Add(step, unix.SYS_RT_SIGACTION, unix.SIGCHLD, &[4]uint64{ignore}, 0, 8) // with SIGCHLD ignored, the kernel reaps orphans
	s.Add(step, unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK, forwardedSignals, 0, 8)
	s.Add(step, unix.SYS_SIGNALFD4, -1, forwardedSignals, 8, unix.SFD_NONBLOCK) // gets the lowest free descriptor, which is initSignals
	s.Append(setup)
	s.Add(step, unix.SYS_EXECVEAT, initExecutableFD, "", s.ToCStrings(step, []string{InitName}), s.ToCStrings(step, env), unix.AT_EMPTY_PATH)
	return nil
}
