package trust

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"
)

const (
	// maxJoinRequest bounds the request of an unauthenticated client.
	maxJoinRequest  = 16 << 10
	maxJoinResponse = 256 << 10
	// joinRequestTimeout is how long an unauthenticated client has to send its request.
	joinRequestTimeout = 5 * time.Second
	// joinTimeout bounds a whole join: the leader may have to be found, and the
	// enrolment committed.
	joinTimeout = 30 * time.Second
)

// ErrOtherMesh is returned by Join when the contacted agent (the seed) does not belong to the mesh for which the token was
// made.
var ErrOtherMesh = errors.New("the seed is not of the mesh that the token was made for")

// JoinRequest asks the mesh to enrol a host. Login uses it too.
type JoinRequest struct {
	TokenID string `json:"token_id"`
	Secret  string `json:"secret"`
	Host    string `json:"host"`
	HostID  string `json:"host_id"`
	CSR     []byte `json:"csr"` // PEM or DER
	// Renews is always set. Without it, a leader of 0.6 signs a certificate for ten years.
	Renews bool `json:"renews,omitempty"`
	// Addrs lists the addresses of the joining host's interfaces, and Advertise is the address that it is configured to
	// advertise. The receiving agent compares them with its own, to detect address conflicts between the two hosts.
	Addrs     []netip.Addr `json:"addrs,omitempty"`
	Advertise netip.Addr   `json:"advertise,omitzero"`
}

// Token returns the part of the token that the request carries, for Verify.
func (r JoinRequest) Token() Token { return Token{ID: r.TokenID, Secret: r.Secret} }

// GoString keeps the secret out of %#v.
func (r JoinRequest) GoString() string { return r.String() }

// String keeps the secret out of formatted output.
func (r JoinRequest) String() string {
	return fmt.Sprintf("join of host %q with token %q", r.Host, r.TokenID)
}

// validate checks the format of the request's fields. It does not verify the token.
func (r JoinRequest) validate() error {
	for _, part := range []struct{ what, value string }{{"token id", r.TokenID}, {"host name", r.Host}, {"host id", r.HostID}} {
		if !namePattern().MatchString(part.value) {
			return fmt.Errorf("%s %.80q: want lower-case letters, digits and dashes, at most 63", part.what, part.value)
		}
	}
	if len(r.Secret) != secretChars {
		return errors.New("the token's secret is damaged")
	}
	if len(r.CSR) == 0 {
		return errors.New("no signing request")
	}
	return nil
}

// JoinResponse holds a new member's credentials, or the reason for a refusal.
type JoinResponse struct {
	MeshID    string   `json:"mesh_id,omitempty"`
	MeshName  string   `json:"mesh_name,omitempty"`
	Role      string   `json:"role,omitempty"`
	Cert      []byte   `json:"cert,omitempty"` // the new member's certificate, in PEM
	CA        []byte   `json:"ca,omitempty"`   // the certificate of the mesh's CA, in PEM
	GossipKey []byte   `json:"gossip_key,omitempty"`
	Seeds     []string `json:"seeds,omitempty"` // gossip addresses of members
	Error     string   `json:"error,omitempty"`
	Retry     bool     `json:"retry,omitempty"` // the refusal in Error is temporary: the same join may succeed later
}

// JoinRefused is the error with which a mesh refuses a join. Join returns it. A handler of ServeJoin returns it to send
// the reason to the joining host.
type JoinRefused struct {
	Why   string
	Retry bool // whether the same join may succeed later
}

func (r *JoinRefused) Error() string { return "join refused: " + r.Why }

// Join asks the agent at addr (host:port) to enrol this host. It talks only to a member of the mesh that the token
// pins, and accepts only a certificate of that mesh for the requested key and name. It fills TokenID and Secret of req
// from t.
//
// A *JoinRefused error is the mesh's answer, and ErrOtherMesh means that the seed belongs to another mesh. Any other
// error may be transient, as when the seed does not answer or has no leader.
func Join(ctx context.Context, addr string, t Token, req JoinRequest) (JoinResponse, error) {
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	}
	return JoinVia(ctx, dial, addr, t, req)
}

// JoinVia is like Join, but connects to addr with dial.
func JoinVia(ctx context.Context, dial func(context.Context, string) (net.Conn, error), addr string, t Token, req JoinRequest) (JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	req.TokenID, req.Secret = t.ID, t.Secret
	if err := errors.Join(t.validate(), req.validate()); err != nil {
		return JoinResponse{}, &JoinRefused{Why: err.Error()}
	}

	raw, err := dial(ctx, addr)
	if err != nil {
		return JoinResponse{}, fmt.Errorf("join through %s: %w", addr, err)
	}
	conn := tls.Client(raw, joinTLS(t))
	defer conn.Close()
	if err := conn.HandshakeContext(ctx); err != nil {
		if errors.Is(err, io.EOF) || errors.Is(err, context.DeadlineExceeded) { // suggests an MTU problem: the handshake sends the first full-size packets
			err = fmt.Errorf("connected, but the TLS handshake got no answer (%w); check that the seed's agent is not overloaded, "+
				"and that no VPN on the way silently drops packets above its MTU", err)
		}
		return JoinResponse{}, fmt.Errorf("join through %s: %w", addr, err)
	}

	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	resp, err := sendJoinRequest(conn, req)
	if err != nil {
		return JoinResponse{}, fmt.Errorf("join through %s: %w", addr, errors.Join(err, ctx.Err()))
	}

	if resp.Error != "" {
		return JoinResponse{}, &JoinRefused{Why: resp.Error, Retry: resp.Retry}
	}
	if err := checkJoinResponse(t, req, resp); err != nil {
		return JoinResponse{}, fmt.Errorf("join through %s: the answer is not usable: %w", addr, err)
	}
	return resp, nil
}

// joinTLS returns the client configuration for a join. The server's chain must contain the CA whose hash is in the
// token, and that CA must have signed the server's certificate as an agent of its mesh.
func joinTLS(t Token) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{ALPNJoin},
		InsecureSkipVerify: true, // VerifyConnection checks the chain against the pinned CA
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != ALPNJoin {
				return errors.New("verify seed: the seed does not accept joins")
			}
			for _, cert := range cs.PeerCertificates {
				if hashCert(cert) != t.CAHash {
					continue
				}
				pinned, err := newTrustAnchor(cert)
				if err != nil {
					return fmt.Errorf("verify seed: %w", err)
				}
				return pinned.verifyPeer(cs, x509.ExtKeyUsageServerAuth, []string{RoleAgent}, time.Now())
			}
			return fmt.Errorf("verify seed: %w", ErrOtherMesh)
		},
	}
}

func sendJoinRequest(conn *tls.Conn, req JoinRequest) (JoinResponse, error) {
	b, err := json.Marshal(req)
	if err != nil {
		return JoinResponse{}, err
	}
	if len(b) > maxJoinRequest {
		return JoinResponse{}, errors.New("the request is too large")
	}
	if err := writeFrame(conn, b); err != nil {
		return JoinResponse{}, err
	}
	b, err = readFrame(conn, maxJoinResponse)
	if err != nil {
		return JoinResponse{}, fmt.Errorf("read the answer: %w", err)
	}
	var resp JoinResponse
	if err := json.Unmarshal(b, &resp); err != nil {
		return JoinResponse{}, fmt.Errorf("read the answer: %w", err)
	}
	return resp, nil
}

// checkJoinResponse verifies that the answer matches the request and comes from the mesh that
// the token pins.
func checkJoinResponse(t Token, req JoinRequest, resp JoinResponse) error {
	ca, err := parseCert(resp.CA)
	if err != nil {
		return err
	}
	if hashCert(ca) != t.CAHash {
		return ErrOtherMesh
	}
	trust, err := newTrustAnchor(ca)
	if err != nil {
		return err
	}

	leaf, err := parseCert(resp.Cert)
	if err != nil {
		return err
	}
	want := Peer{MeshID: resp.MeshID, Role: t.Role, Host: req.Host}
	if req.IsLogin() {
		want.Role = RoleToken
	}
	if err := checkLeaf(trust, leaf, want); err != nil {
		return err
	}

	key, err := parseCSR(req.CSR)
	if err != nil {
		return err
	}
	if !sameKey(leaf.PublicKey, key) {
		return errors.New("the certificate is for another key")
	}
	return nil
}

// ServeJoin answers the single request on an ALPNJoin connection, and closes the connection. It calls handle at most
// once, with a request whose format is valid but whose token is not yet verified. A *JoinRefused from handle is sent to
// the joining host; any other error is sent as a generic failure. The returned error is for logging.
func ServeJoin(conn *tls.Conn, handle func(JoinRequest) (JoinResponse, error)) error {
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(joinRequestTimeout)); err != nil {
		return fmt.Errorf("serve join: %w", err)
	}
	b, err := readFrame(conn, maxJoinRequest)
	if err != nil {
		return fmt.Errorf("serve join: read request: %w", err)
	}
	if err := conn.SetDeadline(time.Now().Add(joinTimeout)); err != nil {
		return fmt.Errorf("serve join: %w", err)
	}

	req, err := decodeJoinRequest(b)
	var resp JoinResponse
	if err == nil {
		resp, err = handle(req)
	}
	if err != nil {
		resp = refusalResponse(err)
	}

	b, encodeErr := json.Marshal(resp)
	if encodeErr == nil {
		encodeErr = writeFrame(conn, b)
	}
	if err = errors.Join(err, encodeErr); err != nil {
		return fmt.Errorf("serve join: %w", err)
	}
	return nil
}

// decodeJoinRequest reads an unauthenticated request. Unknown fields are ignored, so that
// a newer host can join an older mesh.
func decodeJoinRequest(b []byte) (JoinRequest, error) {
	var req JoinRequest
	if err := json.Unmarshal(b, &req); err != nil {
		return JoinRequest{}, &JoinRefused{Why: "the request is not readable"}
	}
	if err := req.validate(); err != nil {
		return JoinRequest{}, &JoinRefused{Why: err.Error()}
	}
	return req, nil
}

// refusalResponse builds the answer for err. It reveals only the text of a *JoinRefused.
func refusalResponse(err error) JoinResponse {
	if refused, ok := errors.AsType[*JoinRefused](err); ok {
		return JoinResponse{Error: refused.Why, Retry: refused.Retry}
	}
	return JoinResponse{Error: "the mesh could not take the host in now; see the log of the seed", Retry: true}
}

// writeFrame writes b, preceded by its length as four big-endian bytes.
func writeFrame(w io.Writer, b []byte) error {
	_, err := w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	return err
}

func readFrame(r io.Reader, limit uint32) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > limit {
		return nil, fmt.Errorf("%d bytes announced, at most %d are taken", n, limit)
	}
	// The buffer grows with the data, so that a large announced length alone allocates nothing.
	b, err := io.ReadAll(io.LimitReader(r, int64(n)))
	if err != nil {
		return nil, err
	}
	if len(b) < int(n) {
		return nil, io.ErrUnexpectedEOF
	}
	return b, nil
}
