package wire

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

// The kinds of frames in the request and response streams. A frame is one byte for the kind, a four-byte big-endian length,
// and the payload.
const (
	FrameStart  byte = 's' // the first frame, sent once: an ExecStart as JSON
	FrameStdin  byte = 'i' // data for standard input; an empty frame ends the input
	FrameSize   byte = 'w' // ExecSize as JSON
	FrameStdout byte = 'o'
	FrameStderr byte = 'e'
	FrameEnd    byte = 'x' // the last frame, sent once: an ExecEnd as JSON

	// FrameStartAs replaces FrameStart for an exec with Env or User, and holds a RunStart as JSON.
	FrameStartAs byte = 'a'
)

// MaxFrame bounds the payload of a frame.
const MaxFrame = 1 << 20

// WriteFrame writes one frame in one write.
func WriteFrame(w io.Writer, kind byte, data []byte) error {
	frame := make([]byte, 5, 5+len(data))
	frame[0] = kind
	binary.BigEndian.PutUint32(frame[1:], uint32(len(data)))
	_, err := w.Write(append(frame, data...))
	return err
}

// WriteJSONFrame writes one frame with v as JSON.
func WriteJSONFrame(w io.Writer, kind byte, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return WriteFrame(w, kind, b)
}

// ReadFrame reads one frame. It returns io.EOF if the stream ends between two frames.
func ReadFrame(r io.Reader) (kind byte, data []byte, err error) { return readFrameInto(nil, r) }

// readFrameInto is like ReadFrame, and reuses buf if that is large enough.
func readFrameInto(buf []byte, r io.Reader) (kind byte, data []byte, err error) {
	var head [5]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > MaxFrame {
		return 0, nil, fmt.Errorf("read frame: %d bytes; at most %d are allowed", n, MaxFrame)
	}
	if data = buf; data == nil || cap(data) < int(n) {
		data = make([]byte, n)
	}
	data = data[:n]
	if _, err := io.ReadFull(r, data); err != nil {
		return 0, nil, fmt.Errorf("read frame: %w", io.ErrUnexpectedEOF)
	}
	return head[0], data, nil
}

// Exec runs a command beside copy n of an app, or beside the first running copy if n is "". It sends the frames from the
// input stream, and closes that stream when ctx ends. The caller closes the returned stream.
func (c *Client) Exec(ctx context.Context, app, n string, in io.ReadCloser) (io.ReadCloser, error) {
	return c.exchangeFrames(ctx, "/v1/exec/", app, n, in)
}

// exchangeFrames posts the frames from the input stream to an API route of an app, and returns the stream of response
// frames.
func (c *Client) exchangeFrames(ctx context.Context, route, app, n string, in io.ReadCloser) (io.ReadCloser, error) {
	// Close the input on cancellation: the HTTP transport would otherwise stay blocked in reading the request body.
	context.AfterFunc(ctx, func() { in.Close() })
	target := c.base + route + url.PathEscape(app)
	if n != "" {
		target += "?copy=" + url.QueryEscape(n)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, in)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Expect", "100-continue") // lets the agent refuse the request without waiting for the end of the body
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.transportError(http.MethodGet, route+app, err)
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		return nil, readError(resp)
	}
	return execOutput{resp}, nil
}

// execOutput is the body of a streaming answer. If the caller loses its rights meanwhile, Read returns that error
// instead of io.EOF.
type execOutput struct{ resp *http.Response }

func (o execOutput) Read(p []byte) (int, error) {
	n, err := o.resp.Body.Read(p)
	if errors.Is(err, io.EOF) {
		err = cmp.Or(accessErrorFromTrailer(o.resp), err)
	}
	return n, err
}

func (o execOutput) Close() error { return o.resp.Body.Close() }
