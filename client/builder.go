package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// builder is a program that builds images.
type builder struct {
	name string // one of builderNames
	path string
}

// builderNames are the builders in the order in which they are tried.
var builderNames = []string{"docker", "podman", "buildah"}

// errNoBuilder is the cause when the user has chosen no builder, and none works.
var errNoBuilder = errors.New("this machine has no builder")

// probeFor is how long a builder may take to show that it works.
const probeFor = 20 * time.Second

// findBuilder returns the builder that GANGLION_BUILDER names, or else the first one that works.
func (c *Client) findBuilder(ctx context.Context) (builder, error) {
	switch chosen, _ := c.cfg.LookupEnv("GANGLION_BUILDER"); chosen {
	case "":
	case "none":
		return builder{}, fmt.Errorf("%w (GANGLION_BUILDER is none)", errNoBuilder)
	default:
		for _, name := range builderNames {
			if filepath.Base(chosen) != name {
				continue
			}
			b := builder{name: name}
			if b.path, _ = filepath.Abs(chosen); chosen == name {
				b.path = c.lookPath(name)
			}
			if err := b.probe(ctx); err != nil {
				return b, fmt.Errorf("GANGLION_BUILDER: %w", err)
			}
			return b, nil
		}
		return builder{}, api.Invalidf("GANGLION_BUILDER is %s; write docker, podman, buildah, the path of one of them, or none", textfile.AsTyped(chosen))
	}
	var causes []string
	for _, name := range builderNames {
		b := builder{name, c.lookPath(name)}
		err := b.probe(ctx)
		switch {
		case err == nil:
			return b, nil
		case ctx.Err() != nil:
			return b, ctx.Err()
		case b.path != "":
			causes = append(causes, err.Error())
		}
	}
	if len(causes) == 0 {
		return builder{}, errNoBuilder
	}
	return builder{}, fmt.Errorf("%w that works (%s)", errNoBuilder, strings.Join(causes, "; "))
}

// lookPath returns the path of a program in the PATH of Config.LookupEnv, or "".
func (c *Client) lookPath(name string) string {
	dirs, _ := c.cfg.LookupEnv("PATH")
	for _, dir := range filepath.SplitList(dirs) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil && filepath.IsAbs(dir) {
			return path
		}
	}
	return ""
}

// probe fails for a builder that is missing, or that is a client without an engine.
func (b builder) probe(ctx context.Context) error {
	if b.path == "" {
		return fmt.Errorf("%s is not in PATH", b.name)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, probeFor, fmt.Errorf("no answer in %v", probeFor))
	defer cancel()
	verb := "version" // it asks the engine too
	if b.name == "buildah" {
		verb = "info"
	}
	cmd := b.command(ctx, verb)
	cmd.Stdout = io.Discard
	return b.run(ctx, cmd, func(string) {})
}

// save writes the image of a tag to a file, in the format of docker save.
func (b builder) save(ctx context.Context, tag, file string) error {
	cmd := b.command(ctx, "save", "--output="+file, tag)
	if b.name == "buildah" {
		cmd = b.command(ctx, "push", "--quiet", tag, "docker-archive:"+file)
	}
	return b.run(ctx, cmd, func(string) {})
}

func (b builder) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.path, args...)
	// Only Docker's format keeps a HEALTHCHECK, and without layers buildah has no cache. Unlike
	// options, variables also reach a podman that is installed as docker. The user's own come later, and win.
	cmd.Env = append([]string{"BUILDAH_FORMAT=docker", "BUILDAH_LAYERS=true"}, os.Environ()...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

// run runs a command, and passes each line of its output to show, on the caller's goroutine. The
// error has the last line.
func (b builder) run(ctx context.Context, cmd *exec.Cmd, show func(string)) error {
	r, w := io.Pipe()
	if cmd.Stderr = w; cmd.Stdout == nil {
		cmd.Stdout = w
	}
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Run()
		w.Close()
	}()
	last := ""
	for lines := bufio.NewReader(r); ; {
		line, _, err := lines.ReadLine() // a long line comes in pieces
		if err != nil {
			break
		}
		line = line[bytes.LastIndexByte(line, '\r')+1:] // the last state of a progress bar
		if text := textfile.Escaped(strings.ReplaceAll(string(line), "\t", "  ")); strings.TrimSpace(text) != "" {
			show(text)
			last = text
		}
	}
	switch err := <-ended; {
	case err == nil || errors.Is(err, exec.ErrWaitDelay): // a child of the builder still holds the output
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("%s %s: %w", b.name, cmd.Args[1], context.Cause(ctx))
	case last == "":
		return fmt.Errorf("%s %s: %w", b.name, cmd.Args[1], err)
	default:
		return fmt.Errorf("%s %s: %w: %.300s", b.name, cmd.Args[1], err, strings.TrimSpace(last))
	}
}
