// Package syspackagetest makes minimal deb and rpm files for tests. They have valid metadata, but nothing to install.
package syspackagetest

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"fmt"
)

// File returns a package in the format "deb" or "rpm". An rpm has the release 1.
func File(format, name, version, arch string) []byte {
	if format == "rpm" {
		rest := append(rpmHeader(map[uint32]string{1000: name, 1001: version, 1002: "1", 1022: arch}), "payload"...)
		file := append([]byte("\xed\xab\xee\xdb"), make([]byte, 92)...)
		file = append(file, rpmHeader(map[uint32]string{1000: string(binary.BigEndian.AppendUint32(nil, uint32(len(rest))))})...)
		return append(append(file, make([]byte, -len(file)&7)...), rest...)
	}

	text := fmt.Sprintf("Package: %s\nVersion: %s\nArchitecture: %s\nDescription: one\n two\n", name, version, arch)
	var control bytes.Buffer
	w := tar.NewWriter(&control) // a buffer takes every write
	_ = w.WriteHeader(&tar.Header{Name: "./control", Size: int64(len(text))})
	_, _ = w.Write([]byte(text))
	_ = w.Close()
	file := []byte("!<arch>\n")
	for _, member := range [][2]string{{"debian-binary", "2.0\n"}, {"control.tar", control.String()}, {"data.tar", "no files"}} {
		file = fmt.Appendf(file, "%-48s%-10d`\n%s", member[0], len(member[1]), member[1])
	}
	return file
}

func rpmHeader(tags map[uint32]string) []byte {
	var index, data []byte
	for tag, value := range tags {
		index, _ = binary.Append(index, binary.BigEndian, []uint32{tag, 6, uint32(len(data)), 1})
		data = append(append(data, value...), 0)
	}
	head, _ := binary.Append(nil, binary.BigEndian, []uint32{0x8eade801, 0, uint32(len(tags)), uint32(len(data))})
	return append(append(head, index...), data...)
}
