// Package webhook posts messages to HTTP endpoints. Reflex rules and alert notifications both use it.
package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Timeout bounds one post.
const Timeout = 10 * time.Second

// maxAnswerBytes is how much of the body of an error response is kept.
const maxAnswerBytes = 200

// unknownCheckBody is the body with which healthchecks.io answers, with status 200, for a check that it does not have.
const unknownCheckBody = "OK (not found)"

// Message is the content of a post.
type Message struct {
	ID     string // the same in each try, so that a receiver can drop duplicates
	Type   string // the Content-Type of Body
	Header map[string]string
	Body   []byte
	Get    bool // send a GET without a body in place of a POST
}

// AddHeaders parses text, with one "Name: value" on each line, and adds those HTTP headers to the message. Its error never
// quotes the text.
func (m *Message) AddHeaders(text string) error {
	header := map[string]string{}
	maps.Copy(header, m.Header)
	for i, line := range strings.Split(string(textfile.Decode([]byte(text))), "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, found := strings.Cut(line, ":")
		name, value = http.CanonicalHeaderKey(strings.TrimSpace(name)), strings.TrimSpace(value)
		switch {
		case !found || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			return fmt.Errorf("line %d is no header such as Authorization: Bearer TOKEN", i+1)
		case name == "Content-Type":
			m.Type = value
		default:
			header[name] = value
		}
	}
	m.Header = header
	return nil
}

// Refusal is the error for an HTTP response that is not a success.
type Refusal struct {
	Code   int
	Answer string // the status line and the beginning of the body
}

func (r *Refusal) Error() string {
	if r.Code/100 == 3 {
		return "it answers with a redirect, which is not followed"
	}
	return "it answers " + r.Answer
}

// Transient reports whether an error of Post is worth a retry.
func Transient(err error) bool {
	r, refused := errors.AsType[*Refusal](err)
	return !refused || r.Code >= 500 || r.Code == http.StatusRequestTimeout || r.Code == http.StatusTooManyRequests
}

// Sender sends one request.
type Sender func(*http.Request) (*http.Response, error)

// NewSender returns a Sender that follows no redirect and keeps no connection.
func NewSender(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Sender {
	client := &http.Client{
		Timeout: Timeout,
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: dial, TLSHandshakeTimeout: Timeout, ForceAttemptHTTP2: true, DisableKeepAlives: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return client.Do
}

// Post sends a message to a URL, without retrying. Its error may reveal the URL's host name, and a Refusal error may quote
// the whole URL.
func (send Sender) Post(ctx context.Context, address string, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	method := http.MethodPost
	if m.Get {
		method = http.MethodGet
	}
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(m.Body))
	if err != nil {
		return err
	}

	for name, value := range m.Header {
		req.Header.Set(name, value)
	}
	if !m.Get {
		req.Header.Set("Content-Type", m.Type)
	}
	req.Header.Set("User-Agent", "ganglion")
	req.Header.Set("Idempotency-Key", m.ID)

	resp, err := send(req)
	if sent, ok := errors.AsType[*url.Error](err); ok {
		err = sent.Err // unwrap the error, to keep the URL out of its message
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	// A 2xx response is a success, unless its body is the one by which healthchecks.io reports an unknown check.
	succeeds := resp.StatusCode/100 == 2
	if succeeds && resp.ContentLength != int64(len(unknownCheckBody)) { // Success. Do not read the body, since the server might stream it for ever.
		return nil
	}

	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes)) // a partial body is still useful in the error message
	refusal := &Refusal{resp.StatusCode, resp.Status}
	if succeeds {
		if string(text) != unknownCheckBody {
			return nil
		}
		refusal.Code = http.StatusNotFound
	}
	if len(bytes.TrimSpace(text)) > 0 {
		refusal.Answer += ": " + strconv.Quote(strings.Join(strings.Fields(string(text)), " "))
	}
	return refusal
}
