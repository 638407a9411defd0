package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

const composeLong = `Prints the services of a Compose file as apps, and changes nothing. No agent is needed.
FILE may be a directory, or - for standard input. The default is the Compose file of
the current directory.

Everything that is left out is a comment above its app, and a line on standard error.
apply, plan and validate also take a Compose file as it is. Convert it to add what
Compose cannot say, such as secrets and reflexes.

Variables come from the environment, .env and env_file. Values from there that look
like secrets are left out, unless you give --secrets.`

// composeVerbs are the commands of docker compose that people type here.
var composeVerbs = []string{"up", "down", "ps", "logs", "build", "pull", "run", "exec", "start", "stop", "restart", "config", "convert"}

func composeCommand(c *cli) *cobra.Command {
	var secrets bool
	cmd := &cobra.Command{
		Use: "compose [FILE]", Short: "Print a Compose file as HCL, and list what is left out", Long: composeLong,
		Example: "  ganglion compose compose.yaml > apps.hcl",
	}
	cmd.Args = func(cmd *cobra.Command, words []string) error {
		if len(words) > 0 && slices.Contains(composeVerbs, words[0]) && composeFileIn(words[0]) == "" {
			return usagef("ganglion compose has no command %q: %s", words[0], composeSteps)
		}
		return args(cobra.MaximumNArgs(1))(cmd, words)
	}
	cmd.Flags().BoolVar(&secrets, "secrets", false, "also print values of the environment and of env files that look like secrets")
	cmd.RunE = func(_ *cobra.Command, words []string) error {
		return convertCompose(c, append(words, ".")[0], secrets)
	}
	return cmd
}

const composeSteps = "ganglion apply FILE runs a Compose file, and ganglion compose FILE > apps.hcl converts it"

func convertCompose(c *cli, path string, secrets bool) error {
	if path != "-" && isDir(path) {
		file := composeFileIn(path)
		if file == "" {
			return usagef("compose: no compose.yaml or docker-compose.yml in the directory %s; name the file: ganglion compose FILE", asTyped(path))
		}
		path = file
	}
	src, err := readCompose(c, path)
	if err != nil {
		return usagef("compose %s: %w", sourceName(path), withoutPath(err))
	}
	in := composeInput(c, path, src)
	in.Secrets = secrets
	result, err := compose.Convert(in)
	if err != nil {
		return usagef("compose %s: %w", sourceName(path), err)
	}
	if _, err := c.out.Write(result.HCL); err != nil {
		return fmt.Errorf("compose %s: %w", sourceName(path), err)
	}
	printComposeNotes(c, path, result.Notes, "compose")
	return nil
}

// composeIntents returns the apps of a Compose file for apply, plan and validate.
func composeIntents(c *cli, path string, src []byte) (intent.Intents, error) {
	in := composeInput(c, path, src)
	in.Direct = true
	result, err := compose.Convert(in)
	if refused, ok := errors.AsType[*compose.Error](err); ok {
		return intent.Intents{}, usagef("%s: %s", placeIn(path, refused.Line), refused.Text)
	} else if err != nil {
		return intent.Intents{}, err
	}
	printComposeNotes(c, path, result.Notes, "apply")
	return result.Intents, nil
}

// composeInput returns a Compose file with its surroundings. Those of standard input are in the
// current directory.
func composeInput(c *cli, path string, src []byte) compose.Input {
	dir := filepath.Dir(path)
	abs, _ := filepath.Abs(dir) // without it, the project gets a default name
	return compose.Input{
		Source: src, Dir: filepath.Base(abs), LookupEnv: c.env,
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

// printComposeNotes prints the notes, and reports an override file. command is the one to run with
// the merged files.
func printComposeNotes(c *cli, path string, notes []compose.Note, command string) {
	for _, n := range notes {
		place := placeIn(path, n.Line)
		if n.App != "" {
			place += ": " + n.App
		}
		fmt.Fprintf(c.errs, "%s: %s\n", place, n.Text)
	}
	if override := overrideOf(path); override != "" {
		fmt.Fprintf(c.errs, "%s: the file is not read; to include it, run: docker compose config | ganglion %s -\n", asTyped(override), command)
	}
}

func sourceName(path string) string {
	if path == "-" {
		return "standard input"
	}
	return asTyped(path)
}

// placeIn returns FILE:LINE, or FILE for line 0.
func placeIn(path string, line int) string {
	if line == 0 {
		return sourceName(path)
	}
	return fmt.Sprintf("%s:%d", sourceName(path), line)
}

// readCompose reads up to just over the size limit.
func readCompose(c *cli, path string) ([]byte, error) {
	if path == "-" {
		return io.ReadAll(io.LimitReader(c.in, compose.MaxFile+1))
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

// composeFileIn returns the file that Compose reads in dir, or "".
func composeFileIn(dir string) string {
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
