package appfiles

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"
)

// Pack writes a file or a directory as a tar that depends only on its content and modes. It leaves out everything that
// differs between two checkouts: times, owners, write permission for the group and for others, and .git at the top.
// Sockets, pipes and devices have no content, and are left out too.
func Pack(ctx context.Context, w io.Writer, source string) error {
	top, err := filepath.EvalSymlinks(source)
	if err != nil {
		return err
	}

	tw := tar.NewWriter(w)
	var list List
	err = filepath.WalkDir(top, func(file string, d fs.DirEntry, err error) error {
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		name, _ := filepath.Rel(top, file) // cannot fail: the file is below top
		if name == ".git" || name == stagingDir {
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		e, err := packEntry(tw, file, filepath.ToSlash(name), d)
		if e.Kind != otherKind {
			list = append(list, e)
		}
		return err
	})
	if err != nil {
		return err
	}

	if len(list) == 0 {
		return errors.New("it is neither a file nor a directory; a mount shows a socket or a device of the host")
	}
	data, _ := json.Marshal(list) // cannot fail: the list holds only strings, numbers and booleans
	if len(data) > maxList {
		return fmt.Errorf("it has %d files, which is too many; put them into an image or a package", len(list))
	}
	if err := tw.WriteHeader(newTarHeader(ListName, int64(len(data)))); err != nil {
		return err
	}
	_, err = tw.Write(data)
	return errors.Join(err, tw.Close())
}

func packEntry(tw *tar.Writer, file, name string, d fs.DirEntry) (Entry, error) {
	info, err := d.Info()
	if err != nil {
		return Entry{}, err
	}
	e := Entry{Path: name, Kind: kindOf(info), Mode: info.Mode().Perm() &^ 0o022}
	switch e.Kind {
	case Link:
		e.Mode = 0
		e.Target, err = os.Readlink(file)
	case File:
		e.Size, e.Private = info.Size(), e.Mode&0o004 == 0 || IsEnvFile(info.Name())
		e.Sum, err = packContent(tw, file, e)
	}
	if err == nil && !utf8.ValidString(name+e.Target) {
		err = fmt.Errorf("the name or the target of %q is not UTF-8; rename it", name)
	}
	return e, err
}

func packContent(tw *tar.Writer, file string, e Entry) (sum string, err error) {
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()
	if err := tw.WriteHeader(newTarHeader(e.PathInPackage(), e.Size)); err != nil {
		return "", err
	}
	hash := sha256.New()
	if _, err = io.CopyN(io.MultiWriter(tw, hash), f, e.Size); errors.Is(err, io.EOF) {
		err = fmt.Errorf("%q changed while it was read; try again", file)
	}
	return hex.EncodeToString(hash.Sum(nil)), err
}

func newTarHeader(name string, size int64) *tar.Header {
	return &tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644, Size: size, ModTime: time.Unix(0, 0)}
}

func kindOf(info fs.FileInfo) Kind {
	switch info.Mode().Type() {
	case 0:
		return File
	case fs.ModeDir:
		return Dir
	case fs.ModeSymlink:
		return Link
	}
	return otherKind
}

// IsEnvFile reports whether a file has the name of an env file, such as .env or prod.env. Those often hold passwords.
func IsEnvFile(name string) bool {
	return strings.HasPrefix(filepath.Base(name), ".env") || strings.HasSuffix(name, ".env")
}
