package load

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/live/sandbox"
)

// Program is the input of "ganglion apply --live": a program that the leader reruns to compute declarations. It consists of
// Go source or of static executables.
type Program struct {
	path     string
	buildDir string            // the temporary directory for the builds of a Go program; empty for executables
	files    map[string]string // the paths of the executables, by GOOS/GOARCH
}

// OpenProgram locates the program for "ganglion apply --live". The path is a Go main package, a static executable, or a
// directory with one executable per architecture. The caller must close the result.
func OpenProgram(path string) (*Program, error) {
	p := &Program{path: path, files: map[string]string{}}
	if _, err := os.Stat(path); err != nil {
		return nil, api.Invalidf("read live program: %w; name a directory with a Go program, or a static executable", err)
	}
	if !IsDir(path) {
		if filepath.Ext(path) == ".go" {
			return nil, p.invalidf("name the directory of the Go program, not a file of it: %s", filepath.Dir(path))
		}
		return p, p.addExecutable(path)
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, api.Invalidf("read live program: %w", err)
	}
	for _, e := range entries {
		if isGoFile(e) {
			p.buildDir, err = os.MkdirTemp("", "ganglion-live-")
			return p, err
		}
	}

	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && info.Mode()&0o100 != 0 && !textfile.Hidden(e.Name()) {
			if err := p.addExecutable(filepath.Join(path, e.Name())); err != nil {
				return nil, err
			}
		}
	}
	if len(p.files) == 0 {
		return nil, p.invalidf("it has no *.go file and no executable; HCL and Compose files are applied without --live")
	}
	return p, nil
}

func (p *Program) invalidf(format string, args ...any) error {
	return api.Invalidf("read live program %s: %w", textfile.QuoteArgForMessage(p.path), fmt.Errorf(format, args...))
}

func (p *Program) addExecutable(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return p.invalidf("%w", err)
	}
	defer file.Close()
	arch, err := sandbox.Arch(file)
	if err != nil {
		return api.Invalidf("read live program %s: %w", textfile.QuoteArgForMessage(path), err)
	}
	if p.files["linux/"+arch] != "" {
		return p.invalidf("it has two executables for %s; name one of them", arch)
	}
	p.files["linux/"+arch] = path
	return nil
}

// Close removes the executables that were built from Go source.
func (p *Program) Close() {
	if p.buildDir != "" {
		os.RemoveAll(p.buildDir) //nolint:errcheck // temporary files
	}
}

// ExecutableForThisMachine returns the path of the executable for this machine.
func (p *Program) ExecutableForThisMachine(ctx context.Context) (string, error) {
	return p.executableFor(ctx, runtime.GOOS, runtime.GOARCH)
}

// LinuxExecutablesByArch returns the paths of the Linux executables for the given architectures, and builds them if needed.
func (p *Program) LinuxExecutablesByArch(ctx context.Context, archs []string) (files map[string]string, err error) {
	files = map[string]string{}
	for _, arch := range archs {
		if files[arch], err = p.executableFor(ctx, "linux", arch); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// executableFor returns the path of the executable for a platform, and builds it from Go source if needed. The build is
// reproducible. It embeds the time zone database, because the program runs in a sandbox without file access.
func (p *Program) executableFor(ctx context.Context, goos, arch string) (string, error) {
	platform := goos + "/" + arch
	if path := p.files[platform]; path != "" {
		return path, nil
	}
	if p.buildDir == "" {
		return "", p.invalidf("it has no executable for %s; it needs one for this machine and one for each architecture of the hosts, in one directory", platform)
	}
	if _, err := exec.LookPath("go"); err != nil {
		return "", fmt.Errorf("build live program %s: there is no go command here; install Go, or apply a static executable", textfile.QuoteArgForMessage(p.path))
	}

	path := filepath.Join(p.buildDir, "live-"+goos+"-"+arch)
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-tags=timetzdata", "-ldflags=-s -w", "-o", path, ".")
	cmd.Dir, cmd.Env = p.path, append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+arch)
	if out, err := cmd.CombinedOutput(); err != nil {
		if ctx.Err() != nil {
			out = []byte("interrupted")
		}
		return "", api.Invalidf("build live program %s: %s", textfile.QuoteArgForMessage(p.path), programErrors(string(out)))
	}
	p.files[platform] = path
	return path, nil
}

func isGoFile(e os.DirEntry) bool {
	return !e.IsDir() && !textfile.Hidden(e.Name()) && strings.HasSuffix(e.Name(), ".go") && !strings.HasSuffix(e.Name(), "_test.go")
}
