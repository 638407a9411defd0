//go:build linux

package images

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"time"
)

// entry is a file, directory or symbolic link that a recipe puts into a layer.
type entry struct {
	name       string // without a leading slash
	kind       byte   // a type flag of tar
	mode       int64
	owner      int    // user and group
	content    string // of a link: its target
	copyOf     string // the file of the base layer that has the content
	capability string // the attribute security.capability
}

func file(name string, mode int64, content string) entry {
	return entry{name: name, kind: tar.TypeReg, mode: mode, content: content}
}

func directory(name string, mode int64, owner int) entry {
	return entry{name: name, kind: tar.TypeDir, mode: mode, owner: owner}
}

func link(name, target string) entry {
	return entry{name: name, kind: tar.TypeSymlink, mode: 0o777, content: target}
}

// layerWriter writes a layer in which each name appears once, after its parents.
type layerWriter struct {
	tar  *tar.Writer
	seen map[string]bool
}

func newLayerWriter(w io.Writer) *layerWriter {
	return &layerWriter{tar: tar.NewWriter(w), seen: map[string]bool{".": true}}
}

// add writes entries. lower are the paths of the layers below, the base first.
func (l *layerWriter) add(entries []entry, lower []string) error {
	for _, e := range entries {
		h := &tar.Header{Name: e.name, Typeflag: e.kind, Mode: e.mode, Uid: e.owner, Gid: e.owner}
		if e.copyOf != "" {
			content, err := readMember(lower[0], e.copyOf)
			if err != nil {
				return err
			}
			e.content = string(content)
		}
		if e.kind == tar.TypeSymlink {
			h.Linkname, e.content = e.content, ""
		}
		if e.capability != "" {
			h.PAXRecords = map[string]string{"SCHILY.xattr.security.capability": e.capability}
		}
		h.Size = int64(len(e.content))
		if err := l.write(h, strings.NewReader(e.content)); err != nil {
			return fmt.Errorf("write %s: %w", e.name, err)
		}
	}
	return nil
}

// write writes one entry, unless the layer has its name. Missing parents belong to root.
func (l *layerWriter) write(h *tar.Header, content io.Reader) error {
	if l.seen[h.Name] {
		return nil
	}
	l.seen[h.Name] = true
	// /var/run is a link in the base layer. A name below it is written through the link.
	if parent := path.Dir(h.Name); parent != "var/run" {
		if err := l.write(&tar.Header{Name: parent, Typeflag: tar.TypeDir, Mode: 0o755}, strings.NewReader("")); err != nil {
			return err
		}
	}
	if h.Typeflag == tar.TypeDir {
		h.Name += "/"
	}
	if h.ModTime.IsZero() {
		h.ModTime = time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if err := l.tar.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.Copy(l.tar, content)
	return err
}

// writeLayer writes a layer that holds only the entries.
func writeLayer(w io.Writer, entries []entry, lower []string) error {
	layer := newLayerWriter(w)
	if err := layer.add(entries, lower); err != nil {
		return err
	}
	return layer.tar.Close()
}

// section is a range of bytes in a file.
type section struct {
	path         string
	offset, size int64
}

func wholeFile(path string) (section, error) {
	info, err := os.Stat(path)
	if err != nil {
		return section{}, err
	}
	return section{path: path, size: info.Size()}, nil
}

func (s section) copyTo(w io.Writer) error {
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(w, io.NewSectionReader(f, s.offset, s.size))
	return err
}

// findMember returns where the content of a file lies in a tar archive.
func findMember(archive, name string) (section, error) {
	f, err := os.Open(archive)
	if err != nil {
		return section{}, err
	}
	defer f.Close()
	for r := tar.NewReader(f); ; {
		h, err := r.Next()
		if err != nil {
			return section{}, fmt.Errorf("find %s in %s: %w", name, archive, err)
		}
		if h.Name == name {
			offset, err := f.Seek(0, io.SeekCurrent)
			return section{path: archive, offset: offset, size: h.Size}, err
		}
	}
}

func readMember(archive, name string) ([]byte, error) {
	s, err := findMember(archive, name)
	if err != nil {
		return nil, err
	}
	var content bytes.Buffer
	err = s.copyTo(&content)
	return content.Bytes(), err
}
