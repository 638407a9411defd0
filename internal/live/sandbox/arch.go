package sandbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
)

// elfMachine is the kind of processor that an ELF header names.
type elfMachine struct {
	number                uint16
	is64Bit, littleEndian bool
}

var architectures = map[elfMachine]string{
	{3, false, true}: "386", {62, true, true}: "amd64", {40, false, true}: "arm", {183, true, true}: "arm64",
	{258, true, true}: "loong64", {21, true, true}: "ppc64le", {243, true, true}: "riscv64", {22, true, false}: "s390x",
}

// Constants of ELF.
const (
	elfMagic             = "\x7fELF"
	abiSystemV, abiLinux = 0, 3
	typeFixed, typePIE   = 2, 3
	segmentInterpreter   = 3
)

// Arch returns the GOARCH of a statically linked Linux executable.
//
// It reads only the headers that the kernel reads. Package debug/elf is not safe for hostile input.
func Arch(r io.ReaderAt) (string, error) {
	var head [64]byte
	n, err := r.ReadAt(head[:], 0)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return "", fmt.Errorf("it cannot be read: %w", err)
	case string(head[:2]) == "#!":
		return "", errors.New("it is a script, and the sandbox has no interpreter; compile a static executable")
	case n < len(head) || string(head[:4]) != elfMagic || head[7] != abiSystemV && head[7] != abiLinux:
		return "", errors.New("it is not a Linux executable; build one (Go: GOOS=linux CGO_ENABLED=0)")
	}

	m, order := elfMachine{is64Bit: head[4] == 2, littleEndian: head[5] == 1}, binary.ByteOrder(binary.BigEndian)
	if m.littleEndian {
		order = binary.LittleEndian
	}
	m.number = order.Uint16(head[18:])
	entry, table, sizes := uint64(order.Uint32(head[24:])), uint64(order.Uint32(head[28:])), head[42:]
	if m.is64Bit {
		entry, table, sizes = order.Uint64(head[24:]), order.Uint64(head[32:]), head[54:]
	}
	kind, size, count := order.Uint16(head[16:]), int64(order.Uint16(sizes)), int64(order.Uint16(sizes[2:]))
	if kind != typeFixed && kind != typePIE || entry == 0 || count == 0 || table > math.MaxUint32 {
		return "", errors.New("it is a library or an object file, not an executable; link it as a static executable")
	}

	for i := range count {
		var segment [4]byte
		if n, err := r.ReadAt(segment[:], int64(table)+i*size); n < len(segment) {
			return "", fmt.Errorf("it has an incomplete ELF header: %w; build it again", err)
		}
		if order.Uint32(segment[:]) == segmentInterpreter {
			return "", errors.New("it is linked dynamically, and the sandbox has no libraries; link it statically (Go: CGO_ENABLED=0, C: -static, Rust: a musl target)")
		}
	}

	arch, ok := architectures[m]
	if !ok {
		return "", fmt.Errorf("it is built for an unknown processor (ELF machine %d); build it for amd64 or arm64", m.number)
	}
	return arch, nil
}
