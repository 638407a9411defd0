// Package syspackage reads the name, version and architecture of a deb or an rpm, without the
// programs of either format.
package syspackage

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/textproto"
	"path"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// The supported formats of system packages.
const (
	Deb = "deb"
	RPM = "rpm"
)

// Name is the name of ganglion's package in both formats.
const Name = "ganglion"

// Info describes a package of ganglion.
type Info struct {
	Format  string
	Arch    string // architecture, as a GOARCH value
	Version string // package version, as dpkg or rpm shows it
}

// Release converts the deb or rpm version to the release name that the packaged agent reports. It reverses pkg_version of
// packaging/build.sh.
func (i Info) Release() string {
	v, _, _ := strings.Cut(i.Version, "-") // drop the package revision after the dash
	if stamp := untaggedPrefix().FindString(v); stamp != "" {
		return strings.ReplaceAll(v[len(stamp):], ".", "-")
	}
	tag, since, _ := strings.Cut(v, "+")
	return strings.TrimSuffix("v"+strings.Replace(tag, "~", "-", 1)+"-"+strings.ReplaceAll(since, ".", "-"), "-")
}

// maxHeader bounds the parts of a file that are read into memory.
const maxHeader = 4 << 20

var (
	errShort       = errors.New("the file is cut short")
	validField     = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9.+~:^_-]{0,63}$`)
	untaggedPrefix = lazyregexp.New(`^0\.0\.0~[0-9]{14}\.`)
	goArch         = map[string]string{"x86_64": "amd64", "aarch64": "arm64"}
)

// Read describes the file. It fails unless the file is a whole package of ganglion.
func Read(r io.ReaderAt, size int64) (Info, error) {
	file := io.NewSectionReader(r, 0, size)
	magic, _ := readRange(file, 0, 8)
	var read func(*io.SectionReader) (string, Info, error)
	switch {
	case string(magic) == "!<arch>\n":
		read = readDeb
	case bytes.HasPrefix(magic, []byte("\xed\xab\xee\xdb")):
		read = readRPM
	default:
		return Info{}, errors.New("it is neither a deb nor an rpm")
	}

	name, info, err := read(file)
	switch {
	case err != nil:
		return Info{}, err
	case !validField().MatchString(name) || !validField().MatchString(info.Version) || !validField().MatchString(info.Arch):
		return Info{}, errors.New("it has no valid name, version or architecture")
	case name != Name:
		return Info{}, fmt.Errorf("it is the package %s, not %s", name, Name)
	}
	info.Arch = cmp.Or(goArch[info.Arch], info.Arch)
	return info, nil
}

func readRange(file *io.SectionReader, at, n int64) ([]byte, error) {
	if n > maxHeader {
		return nil, errors.New("its header is too large")
	}
	b := make([]byte, n)
	if got, err := file.ReadAt(b, at); got < len(b) {
		if errors.Is(err, io.EOF) {
			err = errShort
		}
		return nil, err
	}
	return b, nil
}

// readDeb walks the members of an ar archive. Each has a header of 60 bytes and an even offset.
func readDeb(file *io.SectionReader) (name string, info Info, err error) {
	var control textproto.MIMEHeader
	for at := int64(8); ; {
		head, err := readRange(file, at, 60)
		if err != nil {
			return "", info, err
		}
		size, err := strconv.ParseUint(strings.TrimSpace(string(head[48:58])), 10, 40)
		if err != nil {
			return "", info, errors.New("the deb is damaged")
		}

		body := io.NewSectionReader(file, at+60, int64(size))
		if at += 60 + body.Size(); at > file.Size() {
			return "", info, errShort
		}
		at += at % 2
		switch member := strings.TrimRight(string(head[:16]), " /"); {
		case strings.HasPrefix(member, "control.tar"):
			if control, err = readControl(body); err != nil {
				return "", info, fmt.Errorf("read %q of the deb, which must be plain, gzip or zstd: %w", member, err)
			}
		case strings.HasPrefix(member, "data.tar"):
			return control.Get("Package"), Info{Deb, control.Get("Architecture"), control.Get("Version")}, nil
		}
	}
}

func readControl(r io.Reader) (textproto.MIMEHeader, error) {
	plain, done, err := artifact.Decompress(bufio.NewReader(r))
	if err != nil {
		return nil, err
	}
	defer done()
	for files := tar.NewReader(io.LimitReader(plain, maxHeader)); ; {
		h, err := files.Next()
		if err != nil {
			return nil, err
		}
		if path.Clean(h.Name) == "control" {
			return textproto.NewReader(bufio.NewReader(io.MultiReader(files, strings.NewReader("\n\n")))).ReadMIMEHeader()
		}
	}
}

// The tags of an rpm.
const (
	tagSize    = 1000 // tag in the signature section: size of header and payload, in bytes
	tagName    = 1000
	tagVersion = 1001
	tagRelease = 1002
	tagArch    = 1022
)

// readRPM reads the name and version of an rpm. The signature section follows a lead of 96 bytes, and the header follows
// that at a multiple of 8.
func readRPM(file *io.SectionReader) (name string, info Info, err error) {
	signature, end, err := readRPMHeaderTags(file, 96)
	if err != nil {
		return "", info, err
	}
	at := (end + 7) &^ 7
	if size := signature[tagSize]; len(size) >= 4 && at+int64(binary.BigEndian.Uint32(size)) > file.Size() {
		return "", info, errShort
	}
	tags, _, err := readRPMHeaderTags(file, at)
	text := func(tag uint32) string {
		s, _, _ := bytes.Cut(tags[tag], []byte{0})
		return string(s)
	}
	return text(tagName), Info{RPM, text(tagArch), text(tagVersion) + "-" + text(tagRelease)}, err
}

// readRPMHeaderTags parses the rpm header at an offset. For each tag it returns the header's data from the start of the tag's value on.
func readRPMHeaderTags(file *io.SectionReader, at int64) (tags map[uint32][]byte, end int64, err error) {
	head, err := readRange(file, at, 16)
	if err != nil {
		return nil, 0, err
	}
	if !bytes.HasPrefix(head, []byte("\x8e\xad\xe8")) {
		return nil, 0, errors.New("the rpm is damaged")
	}

	index := 16 * int64(binary.BigEndian.Uint32(head[8:]))
	all, err := readRange(file, at+16, index+int64(binary.BigEndian.Uint32(head[12:])))
	if err != nil {
		return nil, 0, err
	}
	tags = map[uint32][]byte{}
	for entry, data := all[:index], all[index:]; len(entry) > 0; entry = entry[16:] {
		if offset := int64(binary.BigEndian.Uint32(entry[8:])); offset <= int64(len(data)) {
			tags[binary.BigEndian.Uint32(entry)] = data[offset:]
		}
	}
	return tags, at + 16 + int64(len(all)), nil
}
