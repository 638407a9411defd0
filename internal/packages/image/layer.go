package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// Limits of a layer, and of the tree of all layers. They bound the memory of both to about 200 MB.
const (
	MaxFiles = 500_000

	maxPath     = 2048     // bytes of a path
	maxName     = 255      // bytes of one path element
	maxLink     = 4095     // bytes of a link's target
	maxMetadata = 64 << 20 // total bytes of file names, link targets and passwd and group contents
	maxCaps     = 24       // bytes of the attribute security.capability
	maxText     = 1 << 20  // bytes of a passwd or group file
)

// Entry is a file of a layer. Layers list their entries in the order of the tar.
type Entry struct {
	_        struct{} `cbor:",toarray"`
	Name     string   // clean and relative; "." is the root
	Type     byte     // tar type flag: directory, file, symbolic link, hard link or pipe
	Mode     uint32   // with the bits for setuid, setgid and sticky, as chmod(2) takes them
	UID, GID uint32
	Size     int64
	Time     int64  // modification time, in Unix seconds
	Link     string // target of a symbolic or hard link
	Caps     string // the attribute security.capability
	Text     string // file content, kept only for names that end in "passwd" or "group", for user lookups
}

// ErrRefused is returned for a layer that breaks a rule or a limit.
var ErrRefused = errors.New("refused")

type refusedError string

func (r refusedError) Error() string { return string(r) }

func (refusedError) Is(target error) bool { return target == ErrRefused }

func refuse(format string, args ...any) error { return refusedError(fmt.Sprintf(format, args...)) }

// Scan lists the entries of a layer's tar. It calls store, unless that is nil, with the index and the content of each
// non-empty file. It refuses a layer whose files together exceed maxBytes. Device nodes and hard links to them are left
// out, because a copy gets its own /dev.
func Scan(r io.Reader, maxBytes int64, store func(i int, e Entry, content io.Reader) error) ([]Entry, error) {
	var entries []Entry
	metadata, tr, devices := 0, tar.NewReader(r), map[string]bool{}
	for seen := 0; ; seen++ {
		h, err := tr.Next()
		switch {
		case errors.Is(err, io.EOF):
			return entries, nil
		case err != nil && !errors.Is(err, tar.ErrInsecurePath):
			return nil, err
		case seen == MaxFiles:
			return nil, refuse("it has more than %d files", MaxFiles)
		case h.Typeflag == tar.TypeXGlobalHeader:
			continue
		}

		e, err := entryOf(h)
		if err != nil {
			return nil, err
		}
		if maxBytes -= e.Size; maxBytes < 0 {
			return nil, refuse("it unpacks to much more than its size, at %.80q", e.Name)
		}

		content, err := e.captureAccountFile(tr)
		if err == nil && store != nil && e.Size > 0 {
			err = store(len(entries), e, content)
		}
		if err != nil {
			return nil, err
		}

		if metadata += e.metadataBytes(); metadata > maxMetadata {
			return nil, refuse("the names of its files have more than %s", bytesize.Binary(maxMetadata))
		}
		if e.Type == tar.TypeChar || e.Type == tar.TypeBlock || e.Type == tar.TypeLink && devices[e.Link] {
			devices[e.Name] = true
			continue
		}
		delete(devices, e.Name)
		entries = append(entries, e)
	}
}

func (e *Entry) metadataBytes() int { return len(e.Name) + len(e.Link) + len(e.Caps) + len(e.Text) }

func entryOf(h *tar.Header) (e Entry, err error) {
	if h.Uid < 0 || h.Gid < 0 || int64(max(h.Uid, h.Gid)) >= math.MaxUint32 {
		return e, refuse("%.80q has the owner %d:%d, which Linux does not have", h.Name, h.Uid, h.Gid)
	}
	e = Entry{Type: h.Typeflag, Mode: uint32(h.Mode & 0o7777), UID: uint32(h.Uid), GID: uint32(h.Gid), Time: h.ModTime.Unix()}
	if e.Name, err = cleanName(h.Name); err != nil {
		return e, err
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		e.Type, e.Size, e.Caps = tar.TypeReg, h.Size, strings.Clone(h.PAXRecords["SCHILY.xattr.security.capability"])
		if len(e.Caps) > maxCaps {
			err = refuse("%.80q has capabilities that the kernel cannot read", h.Name)
		}
	case tar.TypeLink:
		e.Link, err = cleanName(h.Linkname)
	case tar.TypeSymlink:
		if e.Link = strings.Clone(h.Linkname); e.Link == "" || len(e.Link) > maxLink || strings.Contains(e.Link, "\x00") {
			err = refuse("the link %.80q has no valid target", h.Name)
		}
	case tar.TypeDir, tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
	default:
		err = refuse("%.80q is of the unknown type %q", h.Name, h.Typeflag)
	}
	return e, err
}

// cleanName makes the name of a tar entry relative to the root; image builders do write absolute names. The result
// shares no memory with the header, which may be large.
func cleanName(name string) (string, error) {
	clean := path.Clean(strings.TrimLeft(name, "/"))
	switch {
	case clean == ".." || strings.HasPrefix(clean, "../"):
		return "", refuse("the name %.80q leads out of the image", name)
	case len(clean) > maxPath || strings.Contains(clean, "\x00"):
		return "", refuse("the name %.80q is longer than %d bytes, or has a zero byte", name, maxPath)
	}
	return strings.Clone(clean), nil
}

// captureAccountFile stores the content in e.Text if the file may be /etc/passwd or /etc/group, and returns a reader of all
// content. It matches only the end of the name, because those paths may be links to other files.
func (e *Entry) captureAccountFile(content io.Reader) (io.Reader, error) {
	if e.Size > maxText || !strings.HasSuffix(e.Name, "passwd") && !strings.HasSuffix(e.Name, "group") {
		return content, nil
	}
	text, err := io.ReadAll(content)
	if bytes.IndexByte(text, 0) < 0 {
		e.Text = string(text)
	}
	return bytes.NewReader(text), err
}
