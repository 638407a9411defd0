// Package webhook posts a message to an address, for reflexes and for notify.
package webhook

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Timeout bounds one post.
const Timeout = 10 * time.Second

// answerBytes is how much of the body of a refusal is kept.
const answerBytes = 200

// unknownCheck is what healthchecks.io answers, with status 200, at the address of a check that it does not have.
const unknownCheck = "OK (not found)"

// Message is the content of a post.
type Message struct {
	ID     string // the same in each try, so that a receiver can drop a repetition
	Type   string // of Body
	Header map[string]string
	Body   []byte
	Get    bool // a GET without a body takes the place of the post
}

// Refusal is an answer other than a success.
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

// Post posts a message once. Its error may name the host, and a Refusal may quote the whole address.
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
		err = sent.Err // without the address
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	succeeds := resp.StatusCode/100 == 2
	if succeeds && resp.ContentLength != int64(len(unknownCheck)) { // the body of another success may never end
		return nil
	}

	text, _ := io.ReadAll(io.LimitReader(resp.Body, answerBytes)) // a cut body still explains
	refusal := &Refusal{resp.StatusCode, resp.Status}
	if succeeds {
		if string(text) != unknownCheck {
			return nil
		}
		refusal.Code = http.StatusNotFound
	}
	if len(bytes.TrimSpace(text)) > 0 {
		refusal.Answer += ": " + strconv.Quote(strings.Join(strings.Fields(string(text)), " "))
	}
	return refusal
}
