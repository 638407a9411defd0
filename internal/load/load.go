// Package load reads intents in each form that users write: HCL, a Go program, a Compose file
// and JSON. Invalid input has the code api.CodeInvalid.
package load

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/units"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Loader reads intents from files, directories or standard input.
type Loader struct {
	Stdin     io.Reader                   // standard input, which is read if the path is "-"
	LookupEnv func(string) (string, bool) // looks up the variables of Compose files
	Note      func(string)                // gets a line for each part of a Compose file that is left out
	Vars      map[string]string           // the values of --var

	// Set is the value of --set: the name under which the declarations are managed together. For a Compose project it
	// defaults to the project's name. Other input has no default.
	Set     string
	Project ProjectOptions
	// Mesh returns the state of the mesh, which the conversion of a Compose project needs. If Mesh is nil or returns nil,
	// the project counts as new.
	Mesh func(context.Context) (*DeployedState, error)
	// MemberName returns the name of this machine in its mesh, or "" if that is unknown. Only WriteAsHCL needs it.
	MemberName func() string
}

// Intents reads the declarations in path like Loader.Read, but returns only the intents.
func (l Loader) Intents(ctx context.Context, path string) (intent.Intents, error) {
	in, _, err := l.Read(ctx, path)
	return in, err
}

// Read loads declarations from a path. A file may be HCL or Compose. A directory may hold HCL files, a Compose project or a
// Go main package. The path "-" reads HCL, Compose or JSON from standard input. The returned Project is nil unless the input
// is Compose. The paths in ProjectOptions.Files are read with path as one input.
func (l Loader) Read(ctx context.Context, path string) (intent.Intents, *Project, error) {
	if err := refuseMixedForms(path, l.Project.Files); err != nil {
		return intent.Intents{}, nil, err
	}
	in, err := l.readNonCompose(ctx, path)
	if found, ok := errors.AsType[*composeDetected](err); ok {
		return l.readProject(ctx, path, found.stdin)
	}
	if flag := l.Project.firstSetFlag(); err == nil && flag != "" {
		err = api.Invalidf("read intents %s: %s is for Compose projects; leave it out", textfile.QuoteArgForMessage(path), flag)
	}
	return in, nil, err
}

// composeDetected is the error by which readNonCompose signals that the input is a Compose project. It carries any input
// that was already read from stdin.
type composeDetected struct{ stdin []byte }

func (*composeDetected) Error() string { return "it is a Compose file" }

// readNonCompose reads intents in any form but Compose. For a Compose project it returns a *composeDetected.
func (l Loader) readNonCompose(ctx context.Context, path string) (intent.Intents, error) {
	if path == "-" {
		b, err := io.ReadAll(io.LimitReader(l.Stdin, intent.MaxIntents+1))
		if err != nil {
			return intent.Intents{}, fmt.Errorf("read intents from standard input: %w", err)
		}
		if len(b) > intent.MaxIntents {
			return intent.Intents{}, api.Invalidf("read intents from standard input: it has more than %d bytes; split it", intent.MaxIntents)
		}

		b = textfile.Decode(b)
		if len(l.Project.Files) > 0 && !isCompose(b) {
			return intent.Intents{}, api.Invalidf("read intents: only a Compose file on standard input can be read with other paths; save the input as a file")
		}
		if text := bytes.TrimSpace(b); len(text) == 0 || text[0] == '{' {
			in, err := parseJSONIntents("standard input", b)
			return in, cmp.Or(err, l.refuseVars())
		}
		in, err := l.parseHCL(func(o hcl.Options) (intent.Intents, error) { return o.Parse("standard input", b) })
		if err != nil && isCompose(b) {
			return intent.Intents{}, &composeDetected{b}
		}
		if err != nil && units.IsUnit("", b) {
			return intent.Intents{}, unitFileError(path)
		}
		return in, err
	}

	kind, err := detectSourceKind(path)
	if err != nil {
		return intent.Intents{}, api.Invalid(err)
	}
	if kind == sourceGo {
		return runGoProgram(ctx, path, l.Vars)
	}
	if kind == sourceYAML {
		return l.readYAML(path)
	}
	in, err := l.parseHCL(func(o hcl.Options) (intent.Intents, error) { return o.ParsePaths(path, l.Project.Files...) })
	if info, statErr := os.Stat(path); err != nil && statErr == nil && info.Mode().IsRegular() {
		if text, _ := readLimited(path); units.IsUnit(path, text) {
			return in, unitFileError(path)
		}
	}
	return in, err
}

// readYAML returns a *composeDetected for a Compose file or its directory, and an explanatory error for other YAML.
func (l Loader) readYAML(path string) (intent.Intents, error) {
	if IsDir(path) {
		return intent.Intents{}, &composeDetected{}
	}
	src, err := readLimited(path)
	if err != nil {
		return intent.Intents{}, api.Invalidf("read intents: %w", err)
	}
	if isCompose(src) || len(l.Project.Files) > 0 || HasComposeFileName(path) && len(appsFromKubernetes(src)) == 0 {
		return intent.Intents{}, &composeDetected{}
	}
	return intent.Intents{}, foreignYAMLError(path, src)
}

// parseHCL calls read with HCL options that hold the variables and a validator for reflexes.
func (l Loader) parseHCL(read func(hcl.Options) (intent.Intents, error)) (intent.Intents, error) {
	judge, err := admit.NewJudge()
	if err != nil {
		return intent.Intents{}, err
	}
	checkRule := func(r intent.Reflex, app string) error { return judge.Reflex(naming.ResolveRule(r), app) }
	in, err := read(hcl.Options{Judge: checkRule, Vars: l.Vars})
	return in, api.Invalid(err)
}

// The forms in which the declarations at a path can be written.
const (
	sourceHCL  = "hcl"
	sourceGo   = "go"
	sourceYAML = "yaml"
)

// detectSourceKind returns the form in which the declarations at path are written: HCL, Go or YAML.
func detectSourceKind(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		if _, other := os.Stat(path + ".hcl"); other == nil {
			return "", fmt.Errorf("read intents: %w; did you mean %s?", err, textfile.QuoteArgForMessage(path+".hcl"))
		}
		return "", fmt.Errorf("read intents: %w; name an HCL or Compose file, or a directory that has one", err)
	}
	if !info.IsDir() {
		switch filepath.Ext(path) {
		case ".go":
			return "", fmt.Errorf("read intents %s: name the directory of the Go program, not a file of it: %s", path, filepath.Dir(path))
		case ".json":
			return "", fmt.Errorf("read intents %s: JSON comes through standard input: - < %s", path, path)
		case ".yaml", ".yml":
			return sourceYAML, nil
		}
		return sourceHCL, nil
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return "", fmt.Errorf("read intents: %w", err)
	}
	var inHCL, inGo bool
	for _, e := range entries {
		name := e.Name()
		if textfile.Hidden(name) {
			continue
		}
		inHCL = inHCL || textfile.IsHCL(e)
		inGo = inGo || isGoFile(e)
	}

	switch {
	case inHCL && inGo:
		return "", fmt.Errorf("read intents %s: it holds both *.hcl and *.go files; keep one form in a directory", path)
	case inGo:
		return sourceGo, nil
	case inHCL:
		return sourceHCL, nil
	case ComposeFileIn(path) != "":
		return sourceYAML, nil
	}
	return "", fmt.Errorf("read intents %s: no *.hcl and no *.go file in it, and no compose.yaml", path)
}

// IsGoProgram reports whether the declarations at path are a Go program.
func IsGoProgram(path string) bool {
	kind, _ := detectSourceKind(path) // Read reports the error
	return kind == sourceGo
}

// runGoProgram runs the Go program in dir, which prints its intents as JSON.
func runGoProgram(ctx context.Context, dir string, vars map[string]string) (intent.Intents, error) {
	if _, err := exec.LookPath("go"); err != nil {
		return intent.Intents{}, fmt.Errorf("read intents %s: it is a Go program and there is no go command here; "+
			"install Go, or write HCL, or run the program elsewhere and pipe its output to ganglion apply -", dir)
	}

	var out, errs bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", "run", ".")
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &errs
	values, _ := json.Marshal(vars) // strings always marshal
	cmd.Env = append(cmd.Environ(), syntax.VarsEnv+"="+string(values))
	err := cmd.Run()

	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return intent.Intents{}, fmt.Errorf("read intents %s: interrupted", dir)
	case errors.As(err, &exit):
		return intent.Intents{}, api.Invalidf("read intents %s: %s", dir, programErrors(errs.String()))
	case err != nil:
		return intent.Intents{}, fmt.Errorf("read intents %s: %w", dir, err)
	}
	return parseJSONIntents(dir, out.Bytes())
}

// programErrors returns the error output of go run without the go command's own notes.
func programErrors(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if line == "" || strings.HasPrefix(line, "# ") || strings.HasPrefix(line, "exit status ") {
			continue
		}
		lines = append(lines, line)
	}
	if len(lines) == 0 {
		return "the program failed without a message"
	}
	return strings.Join(lines, "\n")
}

func parseJSONIntents(from string, b []byte) (intent.Intents, error) {
	in, err := intent.ParseJSON(b)
	if err == nil {
		err = in.Validate()
	}
	if err != nil {
		return in, api.Invalidf("%s: %w", from, err)
	}
	return in, nil
}

// IsDir reports whether path is a directory.
func IsDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
