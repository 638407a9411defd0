package model

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

const projectVariable = "COMPOSE_PROJECT_NAME"

// loader is the state of one Load.
type loader struct {
	projectReader
	input    Input
	texts    map[string]string // the contents of the files that were read, by path
	envFiles map[envFile][]assignment
	reads    int
}

// Load reads a project. Its error is a *Problem.
func Load(input Input) (*Project, error) {
	l := &loader{
		projectReader: projectReader{warned: map[string]bool{}, unset: map[string]bool{}, blanks: map[Pos]bool{}},
		input:         input, texts: map[string]string{}, envFiles: map[envFile][]assignment{},
	}
	vars := l.projectVariables(".", l.lookupEnv)
	p, dir := &Project{Files: slices.Clone(input.Files)}, "."
	if len(p.Files) == 0 {
		// The first file of COMPOSE_FILE decides where the project is.
		if p.Files = l.defaultFiles(vars); len(p.Files) > 0 && path.Dir(p.Files[0]) != "." {
			dir = l.directoryOf(p.Files[0])
			vars = l.projectVariables(dir, vars)
		}
	}

	var docs []*Node
	for _, file := range p.Files {
		docs = append(docs, l.parseFile(Pos{}, file)...)
	}

	p.Name = l.projectName(docs, dir, vars)
	vars = lookupIn(map[string]*Node{projectVariable: {Scalar: true, Text: p.Name}}).orElse(vars)
	p.Root = l.mergeDocuments(docs, scope{dir: dir, vars: vars, including: p.Files})
	if l.err == nil {
		l.finish(p, vars)
	}
	if l.err != nil {
		return nil, l.err
	}

	p.Warnings, p.Unset, p.Blanks = l.warnings, slices.Sorted(maps.Keys(l.unset)), l.blanks
	return p, nil
}

func (l *loader) lookupEnv(name string) ([]TextSegment, bool) {
	if l.input.LookupEnv == nil {
		return nil, false
	}
	text, ok := l.input.LookupEnv(name)
	if !ok {
		return nil, false
	}
	return []TextSegment{{Text: text, Variable: name}}, true
}

// projectVariables adds the project's env files to a variable lookup. Variables that the given lookup already knows take
// precedence.
func (l *loader) projectVariables(dir string, outer lookup) lookup {
	env, names := lookup(l.lookupEnv), l.input.EnvFiles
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
	return l.withEnvFiles(outer, files)
}

func (l *loader) withEnvFiles(outer lookup, files []envFile) lookup {
	return outer.orElse(lookupIn((&Node{Entries: l.evalEnvFiles(files, outer)}).entriesByKey()))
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
		i := slices.IndexFunc(names, func(name string) bool { _, found := l.readFile(Pos{}, name, true); return found })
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
	if rest, ok := strings.CutPrefix(dir+"/", l.input.Dir+"/"); ok && l.input.Dir != "" {
		dir = path.Clean(rest)
	}
	if strings.HasPrefix(file, "./") {
		return "./" + dir // keep "./", so that a directory name with a leading ~ is not taken for home
	}
	return dir
}

// readFile returns the text of a file, and reports whether it was read. A missing file is an error unless it is optional.
// The error points to the position that refers to the file.
func (l *loader) readFile(referencePos Pos, name string, optional bool) (string, bool) {
	if rest, ok := strings.CutPrefix(name, "~/"); ok && lookup(l.lookupEnv).text("HOME") != "" {
		name = path.Join(lookup(l.lookupEnv).text("HOME"), rest)
	}
	name = path.Clean(name)

	if l.reads++; l.reads > maxFiles {
		l.fail(referencePos, "the project refers to more than %d files; use fewer", maxFiles)
	}
	if text, known := l.texts[name]; known || l.err != nil {
		return text, known
	}

	src, err := []byte(nil), fs.ErrNotExist
	if l.input.ReadFile != nil {
		src, err = l.input.ReadFile(name)
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}

	text := string(textfile.Decode(src))
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case optional && (missing || errors.Is(err, syscall.EISDIR)): // a Python virtual environment is often a directory named .env
	case missing:
		l.fail(referencePos, "the file %s does not exist; create it, or correct the path", strconv.Quote(clip.Quoted(name)))
	case err != nil:
		l.fail(referencePos, "read %s: %v", strconv.Quote(clip.Quoted(name)), err)
	case len(text) > MaxFile:
		l.fail(Pos{File: name}, "the file has more than %s; split it", bytesize.Binary(MaxFile))
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		bad := strings.IndexFunc(text, func(r rune) bool { return r == utf8.RuneError || r == 0 })
		l.fail(Pos{name, 1 + strings.Count(text[:bad], "\n")}, "the file is not UTF-8; save it as UTF-8")
	default:
		l.texts[name] = text
		return text, true
	}
	return "", false
}

// parseFile reads and parses a Compose file. Each call returns new trees, which the caller may modify.
func (l *loader) parseFile(referencePos Pos, file string) []*Node {
	text, _ := l.readFile(referencePos, file, false)
	l.countAgainstSizeLimits(referencePos, 0, len(text))
	return l.parseYAML(path.Clean(file), text)
}

var notInProjectNames = lazyregexp.New(`[^a-z0-9_-]+`)

func normalizeProjectName(name string) string {
	return strings.TrimLeft(notInProjectNames().ReplaceAllString(strings.ToLower(name), ""), "_-")
}

func (l *loader) projectName(docs []*Node, dir string, vars lookup) string {
	if given := cmp.Or(l.input.Name, vars.text(projectVariable)); given != "" {
		if normalizeProjectName(given) != given {
			l.fail(Pos{}, "the project name of the flag or of %s is invalid; use lower-case letters, digits, - and _, and begin with a letter or a digit",
				projectVariable)
		}
		return given
	}

	if !path.IsAbs(dir) {
		dir = path.Join(l.input.Dir, dir)
	}
	name := &Node{Text: path.Base(dir)}
	for _, doc := range slices.Backward(docs) {
		if written := doc.Get("name"); written.String() != "" {
			name = l.cloneNodeWithinLimits(written)
			l.interpolateVariables(name, vars)
			break
		}
	}

	if normalizeProjectName(name.Text) == "" && (l.input.Dir != "" || name.Line > 0) {
		l.fail(name.Pos, "the project has no name with a letter a-z or a digit; write name: NAME at the top of the Compose file")
	}
	return normalizeProjectName(name.Text)
}
