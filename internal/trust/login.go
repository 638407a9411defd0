package trust

import "context"

// Login exchanges an operator's token for a certificate with RoleToken, through the agent at addr (host:port). It is a
// Join with the token's id as the host name, and returns the same errors.
func Login(ctx context.Context, addr string, t Token, csr []byte) (JoinResponse, error) {
	return Join(ctx, addr, t, JoinRequest{Host: t.ID, HostID: t.ID, CSR: csr})
}

// IsLogin reports whether the request comes from Login and not from a joining host.
func (r JoinRequest) IsLogin() bool { return r.Host == r.TokenID && r.HostID == r.TokenID }
