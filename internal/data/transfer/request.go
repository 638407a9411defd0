//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// errStalled cancels a request when the other host has sent nothing for the stall timeout.
var errStalled = errors.New("no answer for too long")

// response is the other host's streamed reply to one request. A timer cancels the request if the stream stalls.
type response struct {
	*decoder
	body         io.Closer
	ctx          context.Context //nolint:containedctx // of the one request
	cancel       context.CancelCauseFunc
	stallTimer   *time.Timer
	stallTimeout time.Duration
}

// postQueries posts the queries to an endpoint of the other host's Source. The caller must close the response.
func postQueries[T any](ctx context.Context, cfg *Config, endpoint string, queries []T) (*response, error) {
	var body bytes.Buffer
	out := newEncoder(&body)
	for _, q := range queries {
		if err := out.send(q); err != nil {
			return nil, err
		}
	}
	if err := out.w.Flush(); err != nil {
		return nil, err
	}

	stream := &response{stallTimeout: cfg.Stall}
	stream.ctx, stream.cancel = context.WithCancelCause(ctx)
	stream.stallTimer = time.AfterFunc(cfg.Stall, func() { stream.cancel(errStalled) })
	req, err := http.NewRequestWithContext(stream.ctx, http.MethodPost, cfg.URL+"/"+endpoint, &body)
	if err != nil {
		stream.close()
		return nil, err
	}
	req.Header.Set("Content-Type", "application/octet-stream")

	resp, err := cfg.Client.Do(req) //nolint:bodyclose // response.close does it
	if err != nil {
		err = stream.cancelCause(err)
		stream.close()
		return nil, err
	}
	stream.decoder, stream.body = newDecoder(resp.Body), resp.Body
	if resp.StatusCode == http.StatusOK {
		return stream, nil
	}

	defer stream.close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if resp.StatusCode == http.StatusGone {
		return nil, ErrNoSource
	}
	return nil, fmt.Errorf("the other host answers %s: %s", resp.Status, strings.TrimSpace(string(text)))
}

// next reads one message that the response must still contain, so the end of the stream is an error.
func (r *response) next(v any) error {
	r.stallTimer.Reset(r.stallTimeout)
	err := r.decoder.next(v)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return fmt.Errorf("receive files: %w", r.cancelCause(err))
	}
	return nil
}

// expectEOF reads the end of a complete response. Without that read, the connection cannot be reused.
func (r *response) expectEOF() error {
	switch _, err := r.r.ReadByte(); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return fmt.Errorf("receive files: %w", r.cancelCause(err))
	}
	return errors.New("receive files: the other host sends more than was asked for")
}

// cancelCause returns why the request was cancelled, or err if it was not.
func (r *response) cancelCause(err error) error {
	if c := context.Cause(r.ctx); c != nil {
		return c
	}
	return err
}

func (r *response) close() {
	r.stallTimer.Stop()
	if r.body != nil {
		r.body.Close()
	}
	r.cancel(nil)
}
