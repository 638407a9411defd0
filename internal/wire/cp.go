package wire

import (
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Cp transfers files to or from copy number n of an app. An empty n selects the app's only copy. The streams work as in
// Exec, except that the input must begin with a CpStart frame.
func (c *Client) Cp(ctx context.Context, app, n string, in io.ReadCloser) (io.ReadCloser, error) {
	return c.exchangeFrames(ctx, "/v1/cp/", app, n, in)
}

// FrameWriter writes a stream of bytes to W as frames of one kind.
type FrameWriter struct {
	W    io.Writer
	Kind byte
}

func (f FrameWriter) Write(p []byte) (n int, err error) {
	for n < len(p) {
		part := p[n:min(len(p), n+MaxFrame)]
		if err := WriteFrame(f.W, f.Kind, part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// CpReader reads frames from R, and returns the tar stream that they carry. It returns io.EOF only after an empty frame,
// or after a CpEnd that reports success. So a broken connection never looks like the end of the files.
type CpReader struct {
	R   io.Reader
	End api.CpEnd // set once the last frame has been read

	frame []byte // the latest frame; the next one reuses its memory
	rest  []byte
	err   error
}

func (c *CpReader) Read(p []byte) (int, error) {
	if len(c.rest) == 0 && c.err == nil {
		c.frame, c.err = c.next()
		c.rest = c.frame
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, c.err
}

func (c *CpReader) next() ([]byte, error) {
	kind, data, err := readFrameInto(c.frame, c.R)
	switch {
	case api.CodeOf(err) == api.CodeDenied:
		return nil, err
	case err != nil:
		return nil, errors.New("the connection broke")
	case kind == FrameEnd:
		if err := json.Unmarshal(data, &c.End); err != nil {
			return nil, err
		}
		if c.End.Error != "" {
			return nil, errors.New(c.End.Error)
		}
		return nil, io.EOF
	case len(data) == 0:
		return nil, io.EOF
	}
	return data, nil
}
