package model

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

const projectVariable = "COMPOSE_PROJECT_NAME"

// loader is the state of one Load.
type loader struct {
	report
	in       Input
	texts    map[string]string // of the files that were read, by path
	envFiles map[envFile][]assignment
	reads    int
}

// Load reads a project. Its error is a *Problem.
func Load(in Input) (*Project, error) {
	l := &loader{report: report{warned: map[string]bool{}}, in: in, texts: map[string]string{}, envFiles: map[envFile][]assignment{}}
	vars := l.variables(".", l.environment)
	p, dir := &Project{Files: slices.Clone(in.Files)}, "."
	if len(p.Files) == 0 {
		// The first file of COMPOSE_FILE decides where the project is.
		if p.Files = l.defaultFiles(vars); len(p.Files) > 0 && path.Dir(p.Files[0]) != "." {
			dir = l.directoryOf(p.Files[0])
			vars = l.variables(dir, vars)
		}
	}
	var docs []*Node
	for _, file := range p.Files {
		docs = append(docs, l.documents(Pos{}, file)...)
	}
	p.Name = l.projectName(docs, dir, vars)
	vars = among(map[string]*Node{projectVariable: {Scalar: true, Text: p.Name}}).or(vars)
	p.Root = l.project(docs, scope{dir: dir, vars: vars, including: p.Files})
	if l.err == nil {
		l.finish(p, vars)
	}
	if l.err != nil {
		return nil, l.err
	}
	p.Warnings = l.warnings
	return p, nil
}

func (l *loader) environment(name string) ([]Part, bool) {
	if l.in.LookupEnv == nil {
		return nil, false
	}
	text, ok := l.in.LookupEnv(name)
	if !ok {
		return nil, false
	}
	return []Part{{Text: text, Variable: name}}, true
}

// variables adds the env files of the project in dir to outer.
func (l *loader) variables(dir string, outer lookup) lookup {
	env, names := lookup(l.environment), l.in.EnvFiles
	if len(names) == 0 {
		names = textfile.SplitList(env.text("COMPOSE_ENV_FILES"))
	}
	var files []envFile
	for _, name := range names {
		files = append(files, envFile{path: name})
	}
	if disabled, _ := strconv.ParseBool(env.text("COMPOSE_DISABLE_ENV_FILE")); len(files) == 0 && !disabled {
		files = []envFile{{path: path.Join(dir, ".env"), optional: true}}
	}
	return l.withFiles(outer, files)
}

func (l *loader) withFiles(outer lookup, files []envFile) lookup {
	return outer.or(among((&Node{Entries: l.assign(files, outer)}).index()))
}

func (l *loader) defaultFiles(vars lookup) []string {
	if listed := vars.text("COMPOSE_FILE"); listed != "" {
		return strings.Split(listed, cmp.Or(vars.text("COMPOSE_PATH_SEPARATOR"), ":"))
	}
	var files []string
	for _, names := range [][]string{
		{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"},
		{"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"},
	} {
		i := slices.IndexFunc(names, func(name string) bool { _, found := l.read(Pos{}, name, true); return found })
		if i >= 0 {
			files = append(files, names[i])
		} else if files == nil {
			l.fail(Pos{}, "the directory has no compose.yaml or docker-compose.yml; name the Compose file")
		}
	}
	return files
}

// directoryOf returns the directory of a file, relative to the project if it is inside.
func (l *loader) directoryOf(file string) string {
	dir := path.Dir(file)
	if rest, ok := strings.CutPrefix(dir+"/", l.in.Dir+"/"); ok && l.in.Dir != "" {
		dir = path.Clean(rest)
	}
	if strings.HasPrefix(file, "./") {
		return "./" + dir // a name that begins with ~ is not the home directory
	}
	return dir
}

// read returns the text of a file that the line at refers to, and reports whether the file exists.
func (l *loader) read(at Pos, name string, optional bool) (string, bool) {
	if rest, ok := strings.CutPrefix(name, "~/"); ok && lookup(l.environment).text("HOME") != "" {
		name = path.Join(lookup(l.environment).text("HOME"), rest)
	}
	name = path.Clean(name)
	if l.reads++; l.reads > maxFiles {
		l.fail(at, "the project refers to more than %d files; use fewer", maxFiles)
	}
	if text, known := l.texts[name]; known || l.err != nil {
		return text, known
	}
	src, err := []byte(nil), fs.ErrNotExist
	if l.in.ReadFile != nil {
		src, err = l.in.ReadFile(name)
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	text := string(textfile.Decode(src))
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case optional && (missing || errors.Is(err, syscall.EISDIR)): // Python users have a directory .env
	case missing:
		l.fail(at, "the file %s does not exist; create it, or correct the path", strconv.Quote(clip.Quoted(name)))
	case err != nil:
		l.fail(at, "read %s: %v", strconv.Quote(clip.Quoted(name)), err)
	case len(text) > MaxFile:
		l.fail(Pos{File: name}, "the file has more than %d KiB; split it", MaxFile>>10)
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		bad := strings.IndexFunc(text, func(r rune) bool { return r == utf8.RuneError || r == 0 })
		l.fail(Pos{name, 1 + strings.Count(text[:bad], "\n")}, "the file is not UTF-8; save it as UTF-8")
	default:
		l.texts[name] = text
		return text, true
	}
	return "", false
}

// documents parses a Compose file. Each call returns trees of its own.
func (l *loader) documents(at Pos, file string) []*Node {
	text, _ := l.read(at, file, false)
	l.spend(at, 0, len(text))
	return l.parse(path.Clean(file), text)
}

var notInProjectNames = pattern(`[^a-z0-9_-]+`)

func projectSpelling(name string) string {
	return strings.TrimLeft(notInProjectNames().ReplaceAllString(strings.ToLower(name), ""), "_-")
}

func (l *loader) projectName(docs []*Node, dir string, vars lookup) string {
	if given := cmp.Or(l.in.Name, vars.text(projectVariable)); given != "" {
		if projectSpelling(given) != given {
			l.fail(Pos{}, "the project name of the flag or of %s is invalid; use lower-case letters, digits, - and _, and begin with a letter or a digit", projectVariable)
		}
		return given
	}
	if !path.IsAbs(dir) {
		dir = path.Join(l.in.Dir, dir)
	}
	name := &Node{Text: path.Base(dir)}
	for _, doc := range slices.Backward(docs) {
		if written := doc.Get("name"); written.String() != "" {
			name = l.clone(written)
			l.interpolate(name, vars)
			break
		}
	}
	if projectSpelling(name.Text) == "" && (l.in.Dir != "" || name.Line > 0) {
		l.fail(name.Pos, "the project has no name with a letter a-z or a digit; write name: NAME at the top of the Compose file")
	}
	return projectSpelling(name.Text)
}
