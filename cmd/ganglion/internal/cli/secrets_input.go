package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// readSecret asks for the value of a secret on a terminal, and otherwise reads standard input.
func readSecret(ctx context.Context, c *cli, name string, raw bool) (value []byte, err error) {
	if f, ok := c.in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		value, err = promptWithoutEcho(ctx, c, f, func(t *term.Terminal) ([]byte, error) { return promptForSecretTwice(t, name) })
	} else if value, err = io.ReadAll(io.LimitReader(c.stdin(), state.MaxSecretBytes+1)); !raw && len(value) <= state.MaxSecretBytes {
		value = normalizeSecret(value)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("set secret %s: %w; nothing was changed", name, err)
	case len(value) == 0:
		return nil, usagef("set secret %s: the value is empty; type it, or give it on standard input", name)
	case len(value) > state.MaxSecretBytes:
		return nil, usagef("set secret %s: the value has more than %d bytes; put large files into a package", name, state.MaxSecretBytes)
	}
	return value, nil
}

// normalizeSecret removes the bytes that editors and shells add to text: a byte-order mark, carriage returns, and the line
// end of a single line. Binary data stays as it is.
func normalizeSecret(value []byte) []byte {
	text := textfile.Decode(value)
	binary := func(r rune) bool { return r < ' ' && r != '\t' && r != '\n' }
	// A random binary key can happen to decode as UTF-16. So treat input that is not UTF-8 as binary, unless the decoded
	// text ends in a newline.
	likelyBinary := !utf8.Valid(value) && !bytes.HasSuffix(text, []byte("\n"))
	if !utf8.Valid(text) || bytes.ContainsFunc(text, binary) || likelyBinary {
		return value
	}
	if line := bytes.TrimRight(text, "\n"); !bytes.Contains(line, []byte("\n")) {
		return line
	}
	return text
}

// promptWithoutEcho calls ask with the terminal in raw mode, so that the typed text is not echoed. It returns early when ctx ends.
func promptWithoutEcho(ctx context.Context, c *cli, tty *os.File, ask func(*term.Terminal) ([]byte, error)) ([]byte, error) {
	before, err := term.MakeRaw(int(tty.Fd()))
	if err != nil {
		return nil, err
	}
	defer term.Restore(int(tty.Fd()), before) //nolint:errcheck // the terminal is gone

	var value []byte
	done := make(chan error, 1)
	go func() { // after a signal this goroutine is abandoned, because the process exits
		var err error
		value, err = ask(term.NewTerminal(struct {
			io.Reader
			io.Writer
		}{tty, c.errs}, ""))
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return nil, errInterrupted
	}
}

// promptForSecretTwice asks for a secret's value twice, and requires both answers to match. That catches typos. It also
// keeps a pasted multi-line value from being silently cut to its first line.
func promptForSecretTwice(t *term.Terminal, name string) ([]byte, error) {
	var typed [2]string
	for i, prompt := range []string{"Value of " + name + ": ", "The same again: "} {
		var err error
		if typed[i], err = t.ReadPassword(prompt); errors.Is(err, io.EOF) {
			err = errInterrupted
		}
		if err != nil || typed[0] == "" {
			return nil, err
		}
	}
	if typed[0] != typed[1] || len(typed[0]) >= maxTerminalLine {
		return nil, fmt.Errorf("the two values differ, or are too long for a terminal; for a file, use ganglion secret set %s < FILE", name)
	}
	return []byte(typed[0]), nil
}

// maxTerminalLine is the length at which a terminal truncates an input line.
const maxTerminalLine = 4096
