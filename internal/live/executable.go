package live

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/live/sandbox"
)

// executable is a user's program, loaded into a sandbox and ready to run. Such a "live program" computes app declarations
// from the mesh's current state, for example to autoscale.
type executable struct {
	slots   chan struct{}
	program *sandbox.Program

	fake func(program, view []byte) ([]byte, error) // replaces the sandbox in tests; see Config.Run
	text []byte                                     // the program's binary; kept only in tests, as input for the fake sandbox
}

// load reads the program from its package. ganglion apply packs a single file as the first entry of a gzipped tar.
func (e *executable) load(pkg io.Reader) error {
	plain, err := gzip.NewReader(pkg)
	var archive *tar.Reader
	if err == nil {
		archive = tar.NewReader(plain)
		_, err = archive.Next()
	}
	switch {
	case err != nil:
		return fmt.Errorf("its package is not a single file that ganglion has pushed: %w", err)
	case e.fake != nil:
		e.text, err = io.ReadAll(archive)
	default:
		e.program, err = sandbox.Load(archive)
	}
	return err
}

// run executes the program once, with a snapshot of the mesh's state as its input, and parses its output. Error texts are
// meant to follow the program's name, as in "its output is invalid".
func (e *executable) run(ctx context.Context, input intent.ViewData) (intent.Output, error) {
	select {
	case e.slots <- struct{}{}:
		defer func() { <-e.slots }()
	case <-ctx.Done():
		return intent.Output{}, ctx.Err()
	}

	text, err := json.Marshal(input)
	if err != nil {
		return intent.Output{}, fmt.Errorf("encode its view: %w", err)
	}
	if e.fake != nil {
		text, err = e.fake(e.text, text)
	} else {
		text, err = e.program.Run(ctx, text, sandbox.Limits{Output: intent.MaxIntents})
	}
	if err != nil {
		return intent.Output{}, err
	}

	out, err := intent.ParseOutput(text)
	if err != nil {
		return out, fmt.Errorf("its output is invalid: %w", err)
	}
	return out, nil
}

func (e *executable) unenforcedSandboxLimits() []string {
	if e.fake != nil {
		return nil
	}
	return sandbox.MissingProtections()
}

func (e *executable) close() {
	if e.program != nil {
		e.program.Close() //nolint:errcheck // a file in memory
	}
}
