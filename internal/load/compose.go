package load

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// stdinName stands for standard input among the files of a project.
const stdinName = "standard input"

// maxLocalFile is the most that is read of one file of a project. Each reader has a lower limit.
const maxLocalFile = 1 << 20

// Compose writes a Compose project to out as HCL. path is a file, its directory, or - for standard
// input. Passwords become secrets of the mesh, unless secrets is set.
func (l Loader) Compose(out io.Writer, path string, secrets bool) error {
	var stdin []byte
	var err error
	if path == "-" {
		if stdin, err = io.ReadAll(io.LimitReader(l.Stdin, maxLocalFile)); err != nil {
			return fmt.Errorf("compose: read standard input: %w", err)
		}
	}
	result, err := l.convert(path, stdin, compose.Options{Secrets: secrets})
	if err != nil {
		return api.Invalidf("compose %s: %w", textfile.AsTyped(path), err)
	}
	if _, err := out.Write(result.HCL); err != nil {
		return fmt.Errorf("compose %s: %w", textfile.AsTyped(path), err)
	}
	return nil
}

// composeIntents returns the apps of a Compose project for apply, plan and validate.
func (l Loader) composeIntents(path string, stdin []byte) (intent.Intents, error) {
	if err := l.refuseVars(); err != nil {
		return intent.Intents{}, err
	}
	result, err := l.convert(path, stdin, compose.Options{Direct: true})
	return result.Intents, api.Invalid(err)
}

// convert loads and converts a project, and passes on the notes.
func (l Loader) convert(path string, stdin []byte, o compose.Options) (compose.Result, error) {
	dir, in := projectDir(filepath.Dir(path)), model.Input{Files: []string{filepath.Base(path)}, LookupEnv: l.LookupEnv}
	switch override := overrideOf(path); {
	case path == "-":
		in.Files = []string{stdinName}
	case IsDir(path):
		dir, in.Files = projectDir(path), nil
	case override != "":
		in.Files = append(in.Files, filepath.Base(override))
	}
	in.Dir, _ = filepath.Abs(string(dir)) // without it, the project gets a default name
	in.ReadFile = func(name string) ([]byte, error) {
		if name == stdinName {
			return stdin, nil
		}
		return dir.read(name)
	}
	project, err := model.Load(in)
	if problem, ok := errors.AsType[*model.Problem](err); ok {
		problem.Pos = dir.shown(problem.Pos)
		return compose.Result{}, problem
	}
	o.Dir, o.ReadFile, o.Examine = in.Dir, dir.read, dir.examine
	o.Home, _ = os.UserHomeDir() // without it, a path that begins with ~ is not found
	result, err := compose.Apps(project, o)
	if refused, ok := errors.AsType[*compose.Error](err); ok {
		for i, n := range refused.Causes {
			refused.Causes[i].Pos = dir.shown(n.Pos)
		}
		return compose.Result{}, refused
	}
	for _, n := range result.Notes {
		n.Pos = dir.shown(n.Pos)
		l.Note(n.String())
	}
	return result, nil
}

// projectDir is the directory of a Compose project, as the user has named it.
type projectDir string

func (d projectDir) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(string(d), name)
}

// shown returns a place with a path that is relative to the working directory.
func (d projectDir) shown(at model.Pos) model.Pos {
	if at.File != "" && at.File != stdinName {
		at.File = d.path(at.File)
	}
	return at
}

// read refuses pipes and devices, because opening them could block.
func (d projectDir) read(name string) ([]byte, error) {
	if info, err := os.Stat(d.path(name)); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		return nil, errors.New("it is not a regular file")
	}
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, withoutPath(err)
	}
	defer f.Close()
	src, err := io.ReadAll(io.LimitReader(f, maxLocalFile))
	return src, withoutPath(err)
}

func (d projectDir) examine(name string) (compose.Entry, error) {
	abs, err := filepath.Abs(d.path(name))
	if err != nil {
		return compose.Entry{}, err
	}
	entry, err := compose.Examine(os.DirFS(filepath.Dir(abs)), filepath.Base(abs))
	return entry, withoutPath(err)
}

// withoutPath strips the operation and the path from the error of a file that the message names.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// ComposeFileIn returns the file that Compose reads in dir, or "".
func ComposeFileIn(dir string) string {
	return firstFile(filepath.Join(dir, "compose"), filepath.Join(dir, "docker-compose"))
}

// overrideOf returns the file that Compose merges into path by default, or "".
func overrideOf(path string) string {
	dir, stem := filepath.Dir(path), strings.TrimSuffix(path, filepath.Ext(path))
	if name := filepath.Base(stem); name == "compose" || name == "docker-compose" {
		return firstFile(filepath.Join(dir, "compose.override"), filepath.Join(dir, "docker-compose.override"))
	}
	return ""
}

// firstFile returns the first YAML file that exists with one of the stems, or "".
func firstFile(stems ...string) string {
	for _, stem := range stems {
		for _, path := range []string{stem + ".yaml", stem + ".yml"} {
			if _, err := os.Stat(path); err == nil {
				return path
			}
		}
	}
	return ""
}

var (
	composeName = regexp.MustCompile(`compose[^/]*\.ya?ml$`)
	servicesKey = regexp.MustCompile(`(?m)^["']?(services|include)["']? *:`)
)

// isCompose reports whether src looks like a Compose file.
func isCompose(src []byte) bool { return servicesKey.Match(textfile.Decode(src)) }

// NamedCompose reports whether path is named as Compose files are.
func NamedCompose(path string) bool { return composeName.MatchString(path) }
