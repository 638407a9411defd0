package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/compose"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// stdinName stands for standard input among the files of a project.
const stdinName = "standard input"

// maxLocalFile is the most bytes that are read of one file of a Compose project. The parsers of those files have lower
// limits.
const maxLocalFile = 1 << 20

// WriteComposeAsHCL converts a Compose project and writes it as HCL. The path is a file, its directory, or "-" for standard input.
// Values that look like passwords become references to secrets of the mesh. If showPasswords is true, they are printed in
// plain text instead.
func (l Loader) WriteComposeAsHCL(out io.Writer, path string, showPasswords bool) error {
	var stdin []byte
	var err error
	if path == "-" {
		if stdin, err = io.ReadAll(io.LimitReader(l.Stdin, maxLocalFile)); err != nil {
			return fmt.Errorf("compose: read standard input: %w", err)
		}
	}

	var result compose.Result
	src, err := l.openProject(path, stdin)
	if err == nil {
		result, err = src.convert(compose.Options{Set: src.set, Secrets: showPasswords, Accept: l.Project.Accept})
	}
	if err != nil {
		return api.Invalidf("compose %s: %w", textfile.QuoteArgForMessage(path), err)
	}

	src.emitNotes(l.Note, result.Notes)
	if _, err := out.Write(result.HCL); err != nil {
		return fmt.Errorf("compose %s: %w", textfile.QuoteArgForMessage(path), err)
	}
	return nil
}

// readProject returns the apps of a Compose project for apply, plan and validate.
func (l Loader) readProject(ctx context.Context, path string, stdin []byte) (intent.Intents, *Project, error) {
	src, err := l.openProject(path, stdin)
	if err = cmp.Or(l.refuseVars(), err); err != nil {
		return intent.Intents{}, nil, api.Invalid(err)
	}
	return l.convertForMesh(ctx, src)
}

// composeSource is a Compose project that has been read from its files.
type composeSource struct {
	path  string // as the user has named it
	dir   projectDir
	input model.Input
	model *model.Project
	set   string
}

// openProject reads the files of a Compose project.
func (l Loader) openProject(path string, stdin []byte) (*composeSource, error) {
	o := l.Project
	src := &composeSource{path: path, dir: projectDir(filepath.Dir(path))}
	in := model.Input{Files: []string{filepath.Base(path)}, Name: cmp.Or(o.Name, l.Set), Profiles: o.Profiles, LookupEnv: l.LookupEnv}
	switch override := overrideFileOf(path); {
	case path == "-":
		in.Files = []string{stdinName}
	case IsDir(path) && len(o.Files) > 0:
		return nil, fmt.Errorf("%s is a directory; name each Compose file", textfile.QuoteArgForMessage(path))
	case IsDir(path):
		src.dir, in.Files = projectDir(path), nil
	case override != "" && !o.Explicit && len(o.Files) == 0:
		in.Files = append(in.Files, filepath.Base(override))
	}

	in.Dir, _ = filepath.Abs(string(src.dir)) // if Abs fails, the project gets a default name
	for _, name := range o.Files {
		in.Files = append(in.Files, relativeTo(in.Dir, name))
	}
	for _, name := range o.EnvFiles {
		in.EnvFiles = append(in.EnvFiles, relativeTo(in.Dir, name))
	}

	in.ReadFile = func(name string) ([]byte, error) {
		if name == stdinName {
			return stdin, nil
		}
		return src.dir.readFile(name)
	}

	var err error
	src.input = in
	if src.model, err = model.Load(in); err != nil {
		if problem, ok := errors.AsType[*model.Problem](err); ok {
			problem.Pos = src.dir.displayPos(problem.Pos)
		}
		return nil, err
	}
	src.set = cmp.Or(l.Set, compose.AppSetNameForProject(src.model.Name))
	return src, nil
}

// relativeTo converts a path that is relative to the working directory into one relative to dir. An absolute path is
// unchanged.
func relativeTo(dir, path string) string {
	abs, err := filepath.Abs(path)
	if err != nil || filepath.IsAbs(path) {
		return path
	}
	if rel, err := filepath.Rel(dir, abs); err == nil {
		return rel
	}
	return abs
}

// convert converts the Compose project into apps, reading the local files that it refers to.
func (s *composeSource) convert(o compose.Options) (compose.Result, error) {
	result, err := compose.Apps(s.model, s.withLocalFiles(o))
	if refused, ok := errors.AsType[*compose.Error](err); ok {
		for i, n := range refused.Causes {
			refused.Causes[i].Pos = s.dir.displayPos(n.Pos)
		}
	}
	return result, err
}

// withLocalFiles returns o with access to the project's directory.
func (s *composeSource) withLocalFiles(o compose.Options) compose.Options {
	o.Dir, o.ReadFile, o.Examine = s.input.Dir, s.dir.readFile, s.dir.examine
	o.Home, _ = os.UserHomeDir() // if the home directory is unknown, paths that begin with ~ are not found
	return o
}

// isInactive reports whether an app belongs to a Compose service whose profiles are turned off.
func (s *composeSource) isInactive(a intent.App) bool {
	return slices.ContainsFunc(s.model.Inactive, func(n *model.Node) bool {
		return a.Service == n.Key || a.Service == "" && a.Name == toValidName(n.Key)
	})
}

func (s *composeSource) emitNotes(note func(string), notes []compose.Note) {
	for _, n := range notes {
		n.Pos = s.dir.displayPos(n.Pos)
		note(n.String())
	}
}

// projectDir is the directory of a Compose project, as the user has named it.
type projectDir string

func (d projectDir) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(string(d), name)
}

// displayPos returns a source position with its file path relative to the working directory, for messages.
func (d projectDir) displayPos(at model.Pos) model.Pos {
	if at.File != "" && at.File != stdinName {
		at.File = d.path(at.File)
	}
	return at
}

// readFile reads a file of the project. It refuses pipes and devices, because opening them could block.
func (d projectDir) readFile(name string) ([]byte, error) {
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

func (d projectDir) examine(name string) (compose.LocalPathInfo, error) {
	abs, err := filepath.Abs(d.path(name))
	if err != nil {
		return compose.LocalPathInfo{}, err
	}
	entry, err := compose.InspectLocalPath(ownerFS{os.DirFS(filepath.Dir(abs)).(fs.StatFS)}, filepath.Base(abs))
	return entry, withoutPath(err)
}

// ownerFS implements compose.OwnerFS.
type ownerFS struct{ fs.StatFS }

// Owner returns a file's owner as UID:GID, or "" for root. On systems other than Linux it always returns "". That matches
// Docker Desktop, whose bind mounts do not preserve the host's owners.
func (ownerFS) Owner(info fs.FileInfo) string {
	if st, ok := info.Sys().(*syscall.Stat_t); ok && runtime.GOOS == "linux" && st.Uid+st.Gid != 0 && max(st.Uid, st.Gid) <= math.MaxInt32 {
		return fmt.Sprintf("%d:%d", st.Uid, st.Gid)
	}
	return ""
}

// withoutPath strips the operation and the path from a file error, for a message that already names the file.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// ComposeFileIn returns the file that Compose reads in dir, or "".
func ComposeFileIn(dir string) string {
	return firstYAMLFile(filepath.Join(dir, "compose"), filepath.Join(dir, "docker-compose"))
}

// overrideFileOf returns the file that Compose merges into path by default, or "".
func overrideFileOf(path string) string {
	dir, stem := filepath.Dir(path), strings.TrimSuffix(path, filepath.Ext(path))
	if name := filepath.Base(stem); name == "compose" || name == "docker-compose" {
		return firstYAMLFile(filepath.Join(dir, "compose.override"), filepath.Join(dir, "docker-compose.override"))
	}
	return ""
}

// firstYAMLFile returns the first YAML file that exists with one of the stems, or "".
func firstYAMLFile(stems ...string) string {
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
	composeName = lazyregexp.New(`compose[^/]*\.ya?ml$`)
	servicesKey = lazyregexp.New(`(?m)^["']?(services|include)["']? *:`)
)

// isCompose reports whether src looks like a Compose file.
func isCompose(src []byte) bool { return servicesKey().Match(textfile.Decode(src)) }

// HasComposeFileName reports whether path has the name of a Compose file, such as docker-compose.prod.yml.
func HasComposeFileName(path string) bool { return composeName().MatchString(path) }
