// Package program has the Linux code that the drivers and the keeper share. It
// finds a copy's program, explains failed starts, confines the starting thread,
// and finds and kills the program's processes.
package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// WorkDir returns the working directory of a copy. A relative spec.Dir is resolved against the app's unpacked package, or
// against copyDir if the app has no package.
func WorkDir(spec workload.Spec, copyDir string) string {
	home := spec.Package
	if home == "" {
		home = copyDir
	}
	if filepath.IsAbs(spec.Dir) {
		return ResolveUnicodePath(filepath.Clean(spec.Dir))
	}
	return ResolveUnicodePath(filepath.Join(home, spec.Dir))
}

// ResolveUnicodePath returns path in the Unicode normalization form (NFC or NFD) in which it exists on disk. The forms can differ
// because HCL composes characters, and macOS decomposes them in file names. A path that exists in neither form is returned
// unchanged.
func ResolveUnicodePath(path string) string {
	if norm.NFC.String(path) == norm.NFD.String(path) {
		return path
	}
	if _, err := os.Lstat(path); err == nil {
		return path
	}
	dir, base := ResolveUnicodePath(filepath.Dir(path)), filepath.Base(path)
	for _, spelled := range []string{base, norm.NFD.String(base), norm.NFC.String(base)} {
		if _, err := os.Lstat(filepath.Join(dir, spelled)); err == nil {
			return filepath.Join(dir, spelled)
		}
	}
	return path
}

// FindExecutable finds the program called name, for a copy or one of its checks. An absolute name is used as it is. A name with
// a slash is relative to the app's package or, without one, to the working directory. Any other name is looked up in the
// app's own PATH, and then in the default one. The errors are permanent, and are written for users.
func FindExecutable(spec workload.Spec, name, copyDir string) (string, error) {
	switch {
	case name == "":
		return "", errors.New("the command is empty")
	case filepath.IsAbs(name):
		name = ResolveUnicodePath(name)
		return name, checkExecutableFile(spec.ToHostPath(name))
	case !strings.Contains(name, "/"):
		return searchPath(spec, name)
	case !filepath.IsLocal(name):
		return "", fmt.Errorf("%s leads out of the package", name)
	}
	dir := spec.Package
	if dir == "" {
		dir = WorkDir(spec, copyDir)
	}
	path := ResolveUnicodePath(filepath.Join(dir, name))
	return path, checkExecutableFile(spec.ToHostPath(path))
}

func searchPath(spec workload.Spec, name string) (string, error) {
	// A relative entry would be resolved against the agent's working directory.
	dirs := slices.DeleteFunc(filepath.SplitList(spec.Env["PATH"]), func(dir string) bool { return !filepath.IsAbs(dir) })
	for _, dir := range filepath.SplitList(workload.PlainPath) {
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}

	for _, dir := range dirs {
		if path := filepath.Join(dir, name); checkExecutableFile(spec.ToHostPath(path)) == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not found in %s; give its path, or ./%s if it is in the package", name, strings.Join(dirs, ":"), name)
}

// Executable checks a program for common faults, which an exec would report only as an errno. It reads the file, so it
// is meant for explaining a start that has failed.
func Executable(path string) error {
	if err := checkExecutableFile(path); err != nil {
		return err
	}
	head := make([]byte, textfile.ScriptHead)
	if f, err := os.Open(path); err == nil { // a program need not be readable
		defer f.Close()
		n, _ := f.Read(head)
		head = head[:n]
	}
	if why := textfile.DescribeBadShebang(head); why != "" {
		return fmt.Errorf("%s %s", path, why)
	}
	return nil
}

func checkExecutableFile(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s does not exist", path)
	case err != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("%s is a directory", path)
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", path)
	case info.Mode()&0o111 == 0:
		return fmt.Errorf("%s is not executable; chmod +x it", path)
	}
	return nil
}
