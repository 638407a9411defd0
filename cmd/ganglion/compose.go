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

	"github.com/ganglion-mesh/ganglion/intent/compose"
)

const composeLong = `Prints the services of a Compose file as apps, and changes nothing. No agent is needed.
FILE may be a directory, or - for standard input. The default is the Compose file of
the current directory.

ganglion runs programs, not images: install each program on the hosts, or ship it
with run.artifact. Everything that is left out is a comment above its app, and a
line on standard error.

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

const composeSteps = "run ganglion compose FILE > apps.hcl, edit apps.hcl, then run ganglion apply apps.hcl"

func convertCompose(c *cli, path string, secrets bool) error {
	if path != "-" && isDir(path) {
		file := composeFileIn(path)
		if file == "" {
			return usagef("compose: no compose.yaml or docker-compose.yml in the directory %s; name the file: ganglion compose FILE", asTyped(path))
		}
		path = file
	}
	name := asTyped(path)
	if path == "-" {
		name = "standard input"
	}
	src, err := readCompose(c, path)
	if err != nil {
		return usagef("compose %s: %w", name, withoutPath(err))
	}
	result, err := compose.Convert(compose.Input{
		Source: src, LookupEnv: c.env, Secrets: secrets,
		ReadFile: func(file string) ([]byte, error) { return readEnvFile(filepath.Dir(path), file) },
	})
	if err != nil {
		return usagef("compose %s: %w", name, err)
	}
	if _, err := c.out.Write(result.HCL); err != nil {
		return fmt.Errorf("compose %s: %w", name, err)
	}
	for _, n := range result.Notes {
		place := name
		if n.Line > 0 {
			place += fmt.Sprintf(":%d", n.Line)
		}
		if n.App != "" {
			place += ": " + n.App
		}
		fmt.Fprintf(c.errs, "%s: %s\n", place, n.Text)
	}
	if override := overrideOf(path); override != "" {
		fmt.Fprintf(c.errs, "%s: the file is not read; to include it, run: docker compose config | ganglion compose -\n", asTyped(override))
	}
	return nil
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
	return firstFile(strings.TrimSuffix(path, filepath.Ext(path)) + ".override")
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
	servicesKey = regexp.MustCompile(`(?m)\A(?:\x{feff})?services:|^services:`)
)

// isCompose reports whether src looks like a Compose file.
func isCompose(src []byte) bool { return servicesKey.Match(src) }

func composeHint(path string) string {
	return "Convert the Compose file first: " + use("compose", "", []string{path}) + " > apps.hcl"
}
