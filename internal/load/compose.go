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
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// Compose writes a Compose file to out as HCL. path may be its directory, or - for standard
// input. Values that look like secrets are left out, unless secrets is set.
func (l Loader) Compose(out io.Writer, path string, secrets bool) error {
	if path != "-" && IsDir(path) {
		file := ComposeFileIn(path)
		if file == "" {
			return api.Invalidf("compose: no compose.yaml or docker-compose.yml in the directory %s; name the file: ganglion compose FILE", textfile.AsTyped(path))
		}
		path = file
	}
	src, err := l.readCompose(path)
	if err != nil {
		return api.Invalidf("compose %s: %w", sourceName(path), withoutPath(err))
	}
	in := l.composeInput(path, src)
	in.Secrets = secrets
	result, err := compose.Convert(in)
	if err != nil {
		return api.Invalidf("compose %s: %w", sourceName(path), err)
	}
	if _, err := out.Write(result.HCL); err != nil {
		return fmt.Errorf("compose %s: %w", sourceName(path), err)
	}
	l.composeNotes(path, result.Notes, "compose")
	return nil
}

// composeIntents returns the apps of a Compose file for apply, plan and validate.
func (l Loader) composeIntents(path string, src []byte) (intent.Intents, error) {
	in := l.composeInput(path, src)
	in.Direct = true
	result, err := compose.Convert(in)
	if refused, ok := errors.AsType[*compose.Error](err); ok {
		return intent.Intents{}, api.Invalidf("%s: %s", placeIn(path, refused.Line), refused.Text)
	} else if err != nil {
		return intent.Intents{}, err
	}
	l.composeNotes(path, result.Notes, "apply")
	return result.Intents, nil
}

// composeInput returns a Compose file with its surroundings. Those of standard input are in the
// current directory.
func (l Loader) composeInput(path string, src []byte) compose.Input {
	dir := filepath.Dir(path)
	abs, _ := filepath.Abs(dir) // without it, the project gets a default name
	return compose.Input{
		Source: src, Dir: filepath.Base(abs), LookupEnv: l.LookupEnv,
		ReadFile: func(file string) ([]byte, error) { return readEnvFile(dir, file) },
		IsDir: func(file string) (bool, error) {
			if !filepath.IsAbs(file) {
				file = filepath.Join(dir, file)
			}
			info, err := os.Stat(file)
			return err == nil && info.IsDir(), err
		},
	}
}

// composeNotes passes on the notes, and reports an override file. command is the one to run with
// the merged files.
func (l Loader) composeNotes(path string, notes []compose.Note, command string) {
	for _, n := range notes {
		place := placeIn(path, n.Line)
		if n.App != "" {
			place += ": " + n.App
		}
		l.Note(place + ": " + n.Text)
	}
	if override := overrideOf(path); override != "" {
		l.Note(fmt.Sprintf("%s: the file is not read; to include it, run: docker compose config | ganglion %s -", textfile.AsTyped(override), command))
	}
}

func sourceName(path string) string {
	if path == "-" {
		return "standard input"
	}
	return textfile.AsTyped(path)
}

// placeIn returns FILE:LINE, or FILE for line 0.
func placeIn(path string, line int) string {
	if line == 0 {
		return sourceName(path)
	}
	return fmt.Sprintf("%s:%d", sourceName(path), line)
}

// readCompose reads up to just over the size limit.
func (l Loader) readCompose(path string) ([]byte, error) {
	if path == "-" {
		return io.ReadAll(io.LimitReader(l.Stdin, compose.MaxFile+1))
	}
	return readSome(path)
}

// readEnvFile reads only regular files, because opening a pipe would block.
func readEnvFile(dir, path string) ([]byte, error) {
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, withoutPath(err)
	case info.IsDir(): // .env is also a common name of a Python environment
		return nil, fs.ErrNotExist
	case !info.Mode().IsRegular():
		return nil, errors.New("it is not a regular file")
	}
	src, err := readSome(path)
	return src, withoutPath(err)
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
	return firstFile(stem + ".override")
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
	servicesKey = regexp.MustCompile(`(?m)^["']?services["']? *:`)
)

// isCompose reports whether src looks like a Compose file.
func isCompose(src []byte) bool { return servicesKey.Match(textfile.Decode(src)) }

// NamedCompose reports whether path is named as Compose files are.
func NamedCompose(path string) bool { return composeName.MatchString(path) }
