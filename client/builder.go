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
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// imageBuilder is a program that builds images.
type imageBuilder struct {
	name string // one of builderNames
	path string
}

// builderNames are the supported image builders, in the order in which they are tried.
var builderNames = []string{"docker", "podman", "buildah"}

// errNoBuilder means that no working image builder was found, or that building is turned off.
var errNoBuilder = errors.New("this machine has no builder")

// builderProbeTimeout is how long a builder may take to show that it works.
const builderProbeTimeout = 20 * time.Second

// findBuilder returns the builder that GANGLION_BUILDER names, or else the first one that works.
func (c *Client) findBuilder(ctx context.Context) (imageBuilder, error) {
	switch chosen, _ := c.cfg.LookupEnv("GANGLION_BUILDER"); chosen {
	case "":
	case "none":
		return imageBuilder{}, fmt.Errorf("%w (GANGLION_BUILDER is none)", errNoBuilder)
	default:
		for _, name := range builderNames {
			if filepath.Base(chosen) != name {
				continue
			}
			b := imageBuilder{name: name}
			if b.path, _ = filepath.Abs(chosen); chosen == name {
				b.path = c.lookPath(name)
			}
			if err := b.probe(ctx); err != nil {
				return b, fmt.Errorf("GANGLION_BUILDER: %w", err)
			}
			return b, nil
		}
		return imageBuilder{}, api.Invalidf("GANGLION_BUILDER is %s; write docker, podman, buildah, the path of one of them, or none",
			textfile.QuoteArgForMessage(chosen))
	}

	var causes []string
	for _, name := range builderNames {
		b := imageBuilder{name, c.lookPath(name)}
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
		return imageBuilder{}, errNoBuilder
	}
	return imageBuilder{}, fmt.Errorf("%w that works (%s)", errNoBuilder, strings.Join(causes, "; "))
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

// probe returns an error if the builder is not installed, or cannot reach its engine.
func (b imageBuilder) probe(ctx context.Context) error {
	if b.path == "" {
		return fmt.Errorf("%s is not in PATH", b.name)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, builderProbeTimeout, fmt.Errorf("no answer in %v", builderProbeTimeout))
	defer cancel()
	verb := "version" // this subcommand also contacts the engine
	if b.name == "buildah" {
		verb = "info"
	}
	cmd := b.command(ctx, verb)
	cmd.Stdout = io.Discard
	return b.run(ctx, cmd, func(string) {})
}

// saveImage writes the image of a tag to a file, in the format of docker save.
func (b imageBuilder) saveImage(ctx context.Context, tag, file string) error {
	if b.name == "buildah" {
		return b.run(ctx, b.command(ctx, "push", "--quiet", tag, "docker-archive:"+file), func(string) {})
	}

	out, err := os.Create(file) // write the file here: a confined builder, such as Docker's snap, may not see the path
	if err != nil {
		return err
	}
	cmd := b.command(ctx, "save", tag)
	cmd.Stdout = out
	return errors.Join(b.run(ctx, cmd, func(string) {}), out.Close())
}

func (b imageBuilder) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.path, args...)
	// Only Docker's image format keeps a HEALTHCHECK, and buildah caches only with layers. These are environment variables
	// and not options, so that they also reach a podman that is installed as docker. The user's own variables come later,
	// and win.
	cmd.Env = append([]string{"BUILDAH_FORMAT=docker", "BUILDAH_LAYERS=true"}, os.Environ()...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

// run runs a builder command, and passes each line of its output to show, on the caller's goroutine. An error includes the
// last line of output.
func (b imageBuilder) run(ctx context.Context, cmd *exec.Cmd, show func(string)) error {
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
