package failover

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// leaderPath is a small read that only the leader answers.
const leaderPath = "/v1/peers"

const refusedHint = "choose the login of this mesh (ganglion logins), or run ganglion login"

// fitness is how well a host has answered. A greater one is better.
type fitness int

const (
	silent    fitness = iota // so far, or for good
	connected                // the handshake has succeeded
	reads                    // it serves the operator, as a voter does without a leader
	led                      // it reaches the leader
)

// candidate is a host in a race.
type candidate struct {
	Host
	fitness fitness
	err     error // why it is out of the race
	conn    *http.ClientConn
	listed  []api.Host
}

// result is news of a candidate, from the goroutine that tries it.
type result struct {
	of      *candidate
	fitness fitness
	err     error
}

// race tries hosts in turn, without waiting for those before. It returns the first that reaches the
// leader, or else the best that is at least as fit as least, or nil. It closes all other connections.
func (t *Transport) race(ctx context.Context, all []*candidate, least fitness) (winner *candidate) {
	ctx, cancel := context.WithCancel(ctx)
	var trying sync.WaitGroup
	defer func() {
		cancel()
		trying.Wait()
		for _, c := range all {
			if c != winner && c.conn != nil {
				c.conn.Close()
			}
		}
	}()
	results := make(chan result, 4*len(all)) // try never blocks
	next := time.NewTimer(0)
	defer next.Stop()
	var late <-chan time.Time
	started, out, answered := 0, 0, false
	for out < len(all) {
		if answered && started == len(all) && late == nil {
			late = time.After(t.pace.grace)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-late:
			return fittest(all, least)
		case <-next.C:
			if started < len(all) {
				c := all[started]
				trying.Go(func() { t.try(ctx, c, results) })
				started++
				next.Reset(t.pace.stagger)
			}
		case r := <-results:
			switch {
			case r.fitness == led:
				return r.of
			case r.err != nil:
				r.of.err = r.err
				out++
				next.Reset(0)
			}
			r.of.fitness = max(r.of.fitness, r.fitness)
			answered = answered || r.fitness > silent
		}
	}
	return fittest(all, least)
}

// fittest returns the first of the best candidates that may still serve a request. After a denial it
// returns nil: a host without a leader may not know that the token was revoked.
func fittest(all []*candidate, least fitness) (best *candidate) {
	for _, c := range all {
		if api.CodeOf(c.err) == api.CodeDenied {
			return nil
		}
		if c.fitness >= least && !isDenial(c.err) && !refusesUs(c.err) && c.conn.Err() == nil && (best == nil || c.fitness > best.fitness) {
			best = c
		}
	}
	return best
}

// try connects to a host and finds its fitness. Its last result is led or has an error. It sets
// c.conn before its first result, and c.listed before its last.
func (t *Transport) try(ctx context.Context, c *candidate, results chan<- result) {
	var err error
	if c.conn, err = t.dial(ctx, c.Addr); err != nil {
		results <- result{c, silent, err}
		return
	}
	if t.first == nil { // there is nothing to choose or to learn
		results <- result{c, led, nil}
		return
	}
	results <- result{c, connected, nil}
	agent := clientOn(c.conn, c.Host)
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	reading.Go(func() {
		if pause.For(ctx, t.pace.stagger) && agent.Get(ctx, "/v1/version", nil, nil) == nil {
			results <- result{c, reads, nil}
		}
	})
	if t.cfg.List {
		err = agent.Get(ctx, "/v1/hosts", nil, &c.listed)
	} else {
		err = agent.Get(ctx, leaderPath, nil, nil)
	}
	if err != nil {
		c.listed = nil
		results <- result{c, connected, err}
		return
	}
	results <- result{c, led, nil}
}

// foreignError is a host's certificate that the operator's authority does not vouch for.
type foreignError struct{ error }

func (t *Transport) dial(ctx context.Context, addr string) (*http.ClientConn, error) {
	identity := t.cfg.TLS.Clone()
	if verify := identity.VerifyConnection; verify != nil {
		identity.VerifyConnection = func(cs tls.ConnectionState) error {
			if err := verify(cs); err != nil {
				return foreignError{err}
			}
			return nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, t.pace.dial)
	defer cancel()
	dialer := &http.Transport{
		TLSClientConfig: identity, ForceAttemptHTTP2: true, IdleConnTimeout: 90 * time.Second,
		HTTP2: &http.HTTP2Config{SendPingTimeout: t.pace.ping, PingTimeout: t.pace.ping},
	}
	return dialer.NewClientConn(ctx, "https", addr)
}

func clientOn(conn *http.ClientConn, h Host) *api.Client {
	return api.New("https://"+h.Addr, conn, h.Addr)
}

// refusesUs reports whether a handshake has failed for a certificate, which no retry mends.
func refusesUs(err error) bool {
	_, foreign := errors.AsType[foreignError](err)
	op, ok := errors.AsType[*net.OpError](err)
	return foreign || ok && op.Op == "remote error" && strings.Contains(op.Err.Error(), "certificate") // crypto/tls has no type for an alert received
}

func isDenial(err error) bool {
	return api.CodeOf(err) == api.CodeDenied || api.CodeOf(err) == api.CodeRemoved
}

// refusalIn returns the error in an answer, and closes its body.
func refusalIn(resp *http.Response) error {
	defer resp.Body.Close()
	refusal := api.Errorf(api.CodeInternal, "%s", resp.Status)
	_ = json.NewDecoder(io.LimitReader(resp.Body, api.MaxBody)).Decode(refusal) // else the status stands
	return refusal
}

// trouble says why a host has not won a race.
func (c *candidate) trouble() string {
	op, isNet := errors.AsType[*net.OpError](c.err)
	switch {
	case c.err == nil && c.fitness > silent:
		return "it is slow, or reaches no leader"
	case c.err == nil, errors.Is(c.err, context.DeadlineExceeded), isNet && op.Timeout():
		return "no answer"
	case isNet:
		return op.Err.Error()
	}
	return textfile.Escaped(c.err.Error())
}

// noHost returns the error of a race without a winner. It names each host, and each trouble once.
func noHost(all []*candidate, hint string) error {
	var troubles []string
	hosts := map[string][]string{}
	for _, c := range all {
		why := c.trouble()
		if hosts[why] == nil {
			troubles = append(troubles, why)
		}
		hosts[why] = append(hosts[why], c.String())
	}
	for i, why := range troubles {
		troubles[i] = strings.Join(hosts[why], ", ") + ": " + why
	}
	text := "connect agent " + strings.Join(troubles, "; ")
	switch {
	case slices.ContainsFunc(all, func(c *candidate) bool { return isDenial(c.err) }): // the agent names the remedy
		return api.Errorf(api.CodeDenied, "%s", text)
	case !slices.ContainsFunc(all, func(c *candidate) bool { return !refusesUs(c.err) }):
		return api.Errorf(api.CodeDenied, "%s; %s", text, refusedHint)
	}
	return api.Errorf(api.CodeInternal, "%s; %s", text, hint)
}
