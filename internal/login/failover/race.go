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
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// leaderPath is a cheap API read that only the leader answers. It tests whether a host reaches the leader.
const leaderPath = "/v1/peers"

const refusedHint = "choose the login of this mesh (ganglion logins), or run ganglion login"

// hostReachability ranks how usable a host has proved to be. A greater value is better.
type hostReachability int

const (
	hostSilent        hostReachability = iota // the host has not answered, at least so far
	hostConnected                             // the handshake has succeeded
	hostServesReads                           // the host answers requests, as a voter does even without a leader
	hostReachesLeader                         // the host reaches the leader
)

// candidate is one of the hosts that are tried in parallel for a new connection.
type candidate struct {
	Host
	reachability hostReachability
	err          error // why the host has failed
	conn         *http.ClientConn
	listed       []api.Host
}

// probeResult is an update about a candidate, sent by the goroutine that probes it.
type probeResult struct {
	candidate    *candidate
	reachability hostReachability
	err          error
}

// raceHosts probes the hosts in parallel, with staggered starts. It returns the first host that reaches the leader. Failing
// that, it returns the best host that meets the given minimum, or nil. It closes all other connections.
func (t *Transport) raceHosts(ctx context.Context, all []*candidate, minimum hostReachability) (winner *candidate) {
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

	results := make(chan probeResult, 4*len(all)) // large enough that probe never blocks
	next := time.NewTimer(0)
	defer next.Stop()
	var graceOver <-chan time.Time
	started, failed, answered := 0, 0, false
	for failed < len(all) {
		// Once all probes have started and some host has answered, wait only a grace period for a better one.
		if answered && started == len(all) && graceOver == nil {
			graceOver = time.After(t.timings.grace)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-graceOver:
			return bestCandidate(all, minimum)
		case <-next.C:
			if started < len(all) {
				c := all[started]
				trying.Go(func() { t.probe(ctx, c, results) })
				started++
				next.Reset(t.timings.stagger)
			}
		case r := <-results:
			switch {
			case r.reachability == hostReachesLeader:
				return r.candidate
			case r.err != nil:
				r.candidate.err = r.err
				failed++
				next.Reset(0)
			}
			r.candidate.reachability = max(r.candidate.reachability, r.reachability)
			answered = answered || r.reachability > hostSilent
		}
	}
	return bestCandidate(all, minimum)
}

// bestCandidate returns the usable host with the best probe result; on a tie, the earlier one wins. It returns nil if any
// host has denied access. The token may then be revoked, and a host that still accepts it may just be cut off from the
// leader.
func bestCandidate(all []*candidate, minimum hostReachability) (best *candidate) {
	for _, c := range all {
		if api.CodeOf(c.err) == api.CodeDenied {
			return nil
		}
		if c.reachability >= minimum && !isDenial(c.err) && !isCertificateFailure(c.err) &&
			c.conn.Err() == nil && (best == nil || c.reachability > best.reachability) {
			best = c
		}
	}
	return best
}

// probe connects to a host and tests it in stages, sending each outcome on the channel. The final outcome is
// hostReachesLeader or an error. c.conn is set before the first send, and c.listed before the last.
func (t *Transport) probe(ctx context.Context, c *candidate, results chan<- probeResult) {
	var err error
	if c.conn, err = t.dial(ctx, c.Addr); err != nil {
		results <- probeResult{c, hostSilent, err}
		return
	}
	if t.firstHost == nil { // only one host is configured, so use it without further tests
		results <- probeResult{c, hostReachesLeader, nil}
		return
	}

	results <- probeResult{c, hostConnected, nil}
	agent := apiClientOn(c.conn, c.Host)
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	reading.Go(func() {
		if sleep.For(ctx, t.timings.stagger) && agent.Get(ctx, "/v1/version", nil, nil) == nil {
			results <- probeResult{c, hostServesReads, nil}
		}
	})

	if t.cfg.List {
		err = agent.Get(ctx, "/v1/hosts", nil, &c.listed)
	} else {
		err = agent.Get(ctx, leaderPath, nil, nil)
	}
	if err != nil {
		c.listed = nil
		results <- probeResult{c, hostConnected, err}
		return
	}
	results <- probeResult{c, hostReachesLeader, nil}
}

// untrustedCertError says that a host's certificate fails verification against the operator's CA.
type untrustedCertError struct{ error }

func (t *Transport) dial(ctx context.Context, addr string) (*http.ClientConn, error) {
	identity := t.cfg.TLS.Clone()
	if verify := identity.VerifyConnection; verify != nil {
		identity.VerifyConnection = func(cs tls.ConnectionState) error {
			if err := verify(cs); err != nil {
				return untrustedCertError{err}
			}
			return nil
		}
	}

	ctx, cancel := context.WithTimeout(ctx, t.timings.dial)
	defer cancel()
	dialer := &http.Transport{
		TLSClientConfig: identity, ForceAttemptHTTP2: true, IdleConnTimeout: 90 * time.Second,
		HTTP2: &http.HTTP2Config{SendPingTimeout: t.timings.ping, PingTimeout: t.timings.ping},
	}
	return dialer.NewClientConn(ctx, "https", addr)
}

func apiClientOn(conn *http.ClientConn, h Host) *wire.Client {
	return wire.New("https://"+h.Addr, conn, h.Addr)
}

// isCertificateFailure reports whether a TLS handshake failed because either side refused a certificate. A retry cannot
// fix that.
func isCertificateFailure(err error) bool {
	_, foreign := errors.AsType[untrustedCertError](err)
	op, ok := errors.AsType[*net.OpError](err)
	// crypto/tls has no error type for a received alert
	return foreign || ok && op.Op == "remote error" && strings.Contains(op.Err.Error(), "certificate")
}

func isDenial(err error) bool {
	return api.CodeOf(err) == api.CodeDenied || api.CodeOf(err) == api.CodeRemoved
}

// readAPIError returns the API error in a response, and closes its body.
func readAPIError(resp *http.Response) error {
	defer resp.Body.Close()
	refusal := api.Errorf(api.CodeInternal, "%s", resp.Status)
	_ = json.NewDecoder(io.LimitReader(resp.Body, wire.MaxBody)).Decode(refusal) // if this fails, the HTTP status is the message
	return refusal
}

// failureText says why a candidate was not chosen.
func (c *candidate) failureText() string {
	op, isNet := errors.AsType[*net.OpError](c.err)
	switch {
	case c.err == nil && c.reachability > hostSilent:
		return "it is slow, or reaches no leader"
	case c.err == nil, errors.Is(c.err, context.DeadlineExceeded), isNet && op.Timeout():
		return "no answer"
	case errors.Is(c.err, syscall.EPIPE), errors.Is(c.err, syscall.ECONNRESET):
		return "it has closed the connection, as an agent does when it restarts"
	case isNet:
		return op.Err.Error()
	}
	return textfile.Escaped(c.err.Error())
}

// noHostError returns the error for a race in which no host was usable. It names each host, and groups hosts that failed
// for the same reason.
func noHostError(all []*candidate, hint string) error {
	var failures []string
	hosts := map[string][]string{}
	for _, c := range all {
		why := c.failureText()
		if hosts[why] == nil {
			failures = append(failures, why)
		}
		hosts[why] = append(hosts[why], c.String())
	}

	for i, why := range failures {
		failures[i] = strings.Join(hosts[why], ", ") + ": " + why
	}
	text := "connect agent " + strings.Join(failures, "; ")

	switch {
	case slices.ContainsFunc(all, func(c *candidate) bool { return isDenial(c.err) }): // no hint is added, because the agent's error names the remedy
		return api.Errorf(api.CodeDenied, "%s", text)
	case !slices.ContainsFunc(all, func(c *candidate) bool { return !isCertificateFailure(c.err) }):
		return api.Errorf(api.CodeDenied, "%s; %s", text, refusedHint)
	}
	return api.Errorf(api.CodeInternal, "%s; %s", text, hint)
}
