package trust

import "context"

// Login trades an operator's token for a certificate of RoleToken, through the agent at addr
// (host:port). It is a Join under the token's id, and has the same errors.
func Login(ctx context.Context, addr string, t Token, csr []byte) (JoinResponse, error) {
	return Join(ctx, addr, t, JoinRequest{Host: t.ID, HostID: t.ID, CSR: csr})
}

// IsLogin reports whether the request is that of Login.
func (r JoinRequest) IsLogin() bool { return r.Host == r.TokenID && r.HostID == r.TokenID }
