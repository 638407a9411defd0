package hcl

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// distinctFilesAt returns the HCL files at the paths, in order. A file that several paths name is listed once.
func distinctFilesAt(paths []string) (names []string, _ error) {
	seen := map[string]bool{}
	for _, path := range paths {
		files, err := filesAt(path)
		if err != nil {
			return nil, err
		}
		for _, name := range files {
			absolute, err := filepath.Abs(name)
			if err != nil {
				return nil, fmt.Errorf("read intents %s: %w", name, err)
			}
			if !seen[absolute] {
				seen[absolute], names = true, append(names, name)
			}
		}
	}
	if len(names) > maxFiles {
		return nil, fmt.Errorf("read intents: %d files in %s; at most %d are read", len(names), strings.Join(paths, ", "), maxFiles)
	}
	return names, nil
}

func filesAt(path string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read intents: %w", err)
	}
	if !info.IsDir() {
		return []string{path}, nil
	}

	entries, err := os.ReadDir(path) // sorted by name
	if err != nil {
		return nil, fmt.Errorf("read intents: %w", err)
	}
	var files []string
	for _, e := range entries {
		if textfile.IsHCL(e) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}

	if len(files) == 0 {
		return nil, fmt.Errorf("read intents: no *.hcl file in %s", path)
	}
	return files, nil
}

// readFile reads a regular file. It stops one byte after the size limit, so that the parser can refuse a larger file.
func readFile(name string) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, fmt.Errorf("read intents: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("read intents: %s is not a regular file", name)
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read intents: %w", err)
	}
	defer file.Close()
	src, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	if err != nil {
		return nil, fmt.Errorf("read intents: %w", err)
	}
	return src, nil
}

// relativeDir returns the path from the directory of the file first to that of the file other, or "" if they are the same.
func relativeDir(first, other string) (string, error) {
	from, err := filepath.Abs(filepath.Dir(first))
	if err != nil {
		return "", err
	}
	to, err := filepath.Abs(filepath.Dir(other))
	if err != nil || from == to {
		return "", err
	}
	return filepath.Rel(from, to)
}

// prependDir puts dir before each relative path in the apps that names a file of this machine.
func prependDir(apps []intent.App, dir string) {
	if dir == "" {
		return
	}
	join := func(path string) string {
		if filepath.IsAbs(path) {
			return path
		}
		if path = filepath.Join(dir, path); strings.HasPrefix(path, "../") {
			return path
		}
		return "./" + path // without it, the path of an image would be a name in a registry
	}

	for i := range apps {
		apps[i], _ = apps[i].WithSources(func(source string, _ bool) (string, error) { return join(source), nil }) // the callback cannot fail
		run := &apps[i].Run
		if run.LocalArtifact() {
			run.Artifact = join(run.Artifact)
		}
		if syntax.IsImagePath(run.Image) {
			run.Image = join(run.Image)
		}
		if run.Build != nil && !syntax.IsRemoteContext(run.Build.Context) {
			run.Build.Context = join(run.Build.Context)
		}
	}
}
