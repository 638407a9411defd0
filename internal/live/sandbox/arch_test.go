package sandbox

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"strings"
	"testing"
)

// header returns the start of an executable for amd64 with the given segments, after a change.
func header(change func(*elf.Header64), segments ...elf.ProgType) []byte {
	h := elf.Header64{
		Ident: [16]byte{0x7f, 'E', 'L', 'F', 2, 1, 1}, Type: uint16(elf.ET_EXEC), Machine: uint16(elf.EM_X86_64),
		Entry: 1, Phoff: 64, Phentsize: 56, Phnum: uint16(len(segments)),
	}
	if change != nil {
		change(&h)
	}
	b, _ := binary.Append(nil, binary.LittleEndian, h)
	for _, s := range segments {
		b, _ = binary.Append(b, binary.LittleEndian, elf.Prog64{Type: uint32(s)})
	}
	return b
}

func headers() map[string][]byte {
	arm, _ := binary.Append(nil, binary.LittleEndian, elf.Header32{
		Ident: [16]byte{0x7f, 'E', 'L', 'F', 1, 1, 1}, Type: uint16(elf.ET_EXEC), Machine: uint16(elf.EM_ARM), Entry: 1, Phoff: 52, Phentsize: 32, Phnum: 1,
	})
	return map[string][]byte{
		"amd64":                         header(nil, elf.PT_LOAD),
		"arm64":                         header(func(h *elf.Header64) { h.Type, h.Machine = uint16(elf.ET_DYN), uint16(elf.EM_AARCH64) }, elf.PT_DYNAMIC),
		"arm":                           append(arm, make([]byte, 32)...),
		"it is linked dynamically":      header(nil, elf.PT_PHDR, elf.PT_INTERP),
		"it is a library":               header(func(h *elf.Header64) { h.Type, h.Entry = uint16(elf.ET_DYN), 0 }, elf.PT_LOAD),
		"it is built for an unknown":    header(func(h *elf.Header64) { h.Machine = uint16(elf.EM_SPARCV9) }, elf.PT_LOAD),
		"it has an incomplete":          header(func(h *elf.Header64) { h.Phnum = 2 }, elf.PT_LOAD),
		"it is a script":                []byte("#!/bin/sh\n"),
		"it is not a Linux executable":  header(func(h *elf.Header64) { h.Ident[elf.EI_OSABI] = byte(elf.ELFOSABI_FREEBSD) }, elf.PT_LOAD),
		"it is not a Linux executable;": nil,
	}
}

func TestArchitectureIsReadFromTheELFHeader(t *testing.T) {
	for want, file := range headers() {
		if got, err := Arch(bytes.NewReader(file)); got != want && (err == nil || !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("got %q, %v; want %s", got, err, want)
		}
	}
}

// FuzzArch holds Arch against debug/elf.
func FuzzArch(f *testing.F) {
	for _, file := range headers() {
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		arch, err := Arch(bytes.NewReader(file))
		if (arch == "") == (err == nil) {
			t.Fatalf("got %q, %v", arch, err)
		}
		if parsed, bad := elf.NewFile(bytes.NewReader(file)); err == nil && bad == nil {
			for _, p := range parsed.Progs {
				if p.Type == elf.PT_INTERP {
					t.Error("a dynamic executable was accepted")
				}
			}
		}
	})
}
