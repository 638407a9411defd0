package client

import (
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// ignoredBody is the type of an answer whose body is discarded.
type ignoredBody struct{}

// callAgent sends one request, and decodes the answer as a T.
func callAgent[T any](c *Client, send func(agent *wire.Client, into any) error) (T, error) {
	var answer T
	agent, err := c.apiClient()
	if err != nil {
		return answer, err
	}
	var into any = &answer
	if _, discard := into.(*ignoredBody); discard {
		into = nil
	}
	err = send(agent, into)
	return answer, err
}

func get[T any](ctx context.Context, c *Client, path string, query url.Values) (T, error) {
	return callAgent[T](c, func(agent *wire.Client, into any) error { return agent.Get(ctx, path, query, into) })
}

func getWithHeader[T any](ctx context.Context, c *Client, path string, query url.Values) (T, http.Header, error) {
	var head http.Header
	answer, err := callAgent[T](c, func(agent *wire.Client, into any) (err error) {
		head, err = agent.GetWithHeader(ctx, path, query, into)
		return err
	})
	return answer, head, err
}

func post[T any](ctx context.Context, c *Client, path string, query url.Values, body any) (T, error) {
	return callAgent[T](c, func(agent *wire.Client, into any) error { return agent.Post(ctx, path, query, body, into) })
}

// postOnce sends a write under a new idempotency key, so that agents can safely retry it.
func postOnce[T any](ctx context.Context, c *Client, path string, body any) (T, error) {
	return postWithIdempotencyKey[T](ctx, c, path, rand.Text(), body)
}

func postWithIdempotencyKey[T any](ctx context.Context, c *Client, path, key string, body any) (T, error) {
	return callAgent[T](c, func(agent *wire.Client, into any) error { return agent.PostOnce(ctx, path, key, body, into) })
}

func sendDelete[T any](ctx context.Context, c *Client, path string) (T, error) {
	return callAgent[T](c, func(agent *wire.Client, into any) error { return agent.Delete(ctx, path, into) })
}

func errorOnly(_ ignoredBody, err error) error { return err }

func isCode(err error, code api.Code) bool { return err != nil && api.CodeOf(err) == code }

// queryOf returns a query of the keys and values in pairs. It leaves out empty values.
func queryOf(pairs ...string) url.Values {
	query := url.Values{}
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			query.Set(pair[0], pair[1])
		}
	}
	return query
}

// splitTarget returns the app of "web" or "web/2", and the query that names the copy.
func splitTarget(target string) (app string, query url.Values) {
	app, n, _ := strings.Cut(target, "/")
	return app, queryOf("copy", n)
}

func appPath(app, verb string) string { return "/v1/apps/" + url.PathEscape(app) + "/" + verb }

// flagText formats a flag for queryOf. It returns "" for false, so that queryOf leaves the key out.
func flagText(on bool) string {
	if !on {
		return ""
	}
	return "true"
}

func formatIfPositive[N int | time.Duration](n N) string {
	if n <= 0 {
		return ""
	}
	return fmt.Sprint(n)
}

// streamLines yields the parsed lines of a streamed response, followed by any error that ended it. If some hosts could not
// be queried, their names are passed to the optional onMissingHosts callback.
func streamLines[T any](
	ctx context.Context, c *Client, path string, query url.Values, onMissingHosts func([]string), parse func([]byte) (T, error),
) iter.Seq2[T, error] {
	head := func(h http.Header) {
		if hosts := h.Values(wire.HeaderMissing); onMissingHosts != nil && len(hosts) > 0 {
			onMissingHosts(hosts)
		}
	}
	return streamLinesWithHeader(ctx, c, path, query, head, parse)
}

func streamLinesWithHeader[T any](
	ctx context.Context, c *Client, path string, query url.Values, head func(http.Header), parse func([]byte) (T, error),
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		agent, err := c.apiClient()
		if err == nil { // StreamWithHeader returns nil once yield has returned false
			err = agent.StreamWithHeader(ctx, path, query, head, func(line []byte) bool { return yield(parse(line)) })
		}
		if err != nil {
			yield(*new(T), err)
		}
	}
}
