package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
)

// CpStart is the first frame that a client sends to POST /v1/cp/{app}. With Into, the client then sends a tar stream in
// FrameStdin frames. Otherwise the answer has one in FrameStdout frames.
type CpStart struct {
	// Path is VOLUME or VOLUME/PATH, or the absolute path at which the copy sees a file of a volume.
	Path string `json:"path"`
	Into bool   `json:"into,omitempty"` // the client sends the files
	// Fill names a new volume to create from the uploaded files, preserving their ownership. The volume is created
	// atomically, and must not exist yet. This field is valid only for uploads, and is used instead of the Path field.
	Fill string `json:"fill,omitempty"`
	// Owners, if true, preserves the uid and gid of uploaded files. It works only for apps that run from a container image.
	Owners bool `json:"owners,omitempty"`
}

// CpEnd is the last frame of the answer to POST /v1/cp/{app}. If Error is empty, all files were sent or written to disk.
type CpEnd struct {
	Error   string `json:"error,omitempty"`
	Skipped int    `json:"skipped,omitempty"` // sockets, pipes and devices that were not sent
	Exists  bool   `json:"exists,omitempty"`  // the error is that the volume in CpStart.Fill already exists
	Owners  bool   `json:"owners,omitempty"`  // confirms that CpStart.Owners was honoured; earlier releases ignore that option
}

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
	End CpEnd // set once the last frame has been read

	rest []byte
	err  error
}

func (c *CpReader) Read(p []byte) (int, error) {
	if len(c.rest) == 0 && c.err == nil {
		c.rest, c.err = c.next()
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, c.err
}

func (c *CpReader) next() ([]byte, error) {
	kind, data, err := ReadFrame(c.R)
	switch {
	case CodeOf(err) == CodeDenied:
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
