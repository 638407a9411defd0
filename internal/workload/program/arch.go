package program

import (
	"debug/elf"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// elfHeadSize covers the machine in the header of an ELF file. Package elf would read more, and is not safe for hostile files.
const elfHeadSize = 20

// Arch returns the architecture of the hosts that can execute a file that begins with head: amd64 or arm64, also for their
// 32-bit programs. It returns "" for all other files, such as scripts.
func Arch(head []byte) string {
	if len(head) < elfHeadSize || string(head[:4]) != elf.ELFMAG {
		return ""
	}
	switch elf.Machine(binary.LittleEndian.Uint16(head[18:])) {
	case elf.EM_X86_64, elf.EM_386:
		return "amd64"
	case elf.EM_AARCH64, elf.EM_ARM:
		return "arm64"
	}
	return ""
}

func archOfFile(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, elfHeadSize))
	return Arch(head)
}

// HasEmulator reports whether the kernel executes the programs of other architectures through an emulator.
func HasEmulator() bool { return hasEmulator("/proc/sys/fs/binfmt_misc") }

func hasEmulator(binfmtDir string) bool {
	formats, _ := filepath.Glob(filepath.Join(binfmtDir, "*"))
	for _, path := range formats {
		text, _ := os.ReadFile(path)
		if strings.HasPrefix(string(text), "enabled\n") && strings.Contains(string(text), "\nmagic 7f454c46") {
			return true
		}
	}
	return false
}
