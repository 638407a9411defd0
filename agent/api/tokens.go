package api

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// TTLNever is the TokenRequest.TTL of a token that never expires.
const TTLNever = "never"

// TokenRequest is the body of POST /v1/tokens.
type TokenRequest struct {
	Role string `json:"role"`           // agent (the default), worker or operator
	TTL  string `json:"ttl,omitempty"`  // a duration, or TTLNever
	Uses int    `json:"uses,omitempty"` // maximum number of uses; 0 means unlimited for a join token, and one for an operator
	Host string `json:"host,omitempty"` // the only name under which a host may join

	// The following fields are for operators.

	Name string `json:"name,omitempty"` // the operator's name in history and events; default: the token's id
	// Grants gives a level on each of some projects. It excludes Can, Apps and Set.
	Grants []topology.Grant `json:"grants,omitempty"`
	Can    topology.Can     `json:"can,omitempty"`
	Apps   []string         `json:"apps,omitempty"` // apps that the token is limited to; without Apps and Set, it covers the whole mesh
	Set    string           `json:"set,omitempty"`
	// Confined allows only declarations that give an app no privileges on a host. That is the default for a token that
	// can operate or write, and has Grants, Apps or Set.
	Confined bool `json:"confined,omitempty"`
	// Unconfined turns that default off. The token can then run programs as root on any host.
	Unconfined bool `json:"unconfined,omitempty"`
}

// Rights returns the rights that the request grants, with the default filled in.
func (r TokenRequest) Rights() topology.Rights {
	rights := topology.Rights{Can: r.Can, Apps: slices.Compact(slices.Sorted(slices.Values(r.Apps))), Set: r.Set, Confined: r.Confined, Grants: r.Grants}
	if rights.Unconfined() && !r.Unconfined {
		rights.Confined = true
	}
	return rights
}

// Token is a new token.
type Token struct {
	Token   string     `json:"token"`
	Role    string     `json:"role"`
	Expires *time.Time `json:"expires"`      // when the token expires; null if never
	ID      string     `json:"id,omitempty"` // the token's id

	Rights *topology.Rights `json:"rights,omitempty"` // the rights of an operator's token
}

// The values of TokenInfo.State.
const (
	TokenValid   = "valid"
	TokenUsedUp  = "used up" // a join token that admits no further host
	TokenExpired = "expired"
)

// TokenInfo is one line of GET /v1/tokens. It never holds the secret.
type TokenInfo struct {
	ID      string     `json:"id"`
	Role    string     `json:"role"`
	State   string     `json:"state"`
	Expires *time.Time `json:"expires"` // when the token expires; null if never
	Uses    int        `json:"uses"`    // maximum number of uses; 0 means unlimited
	Used    int        `json:"used"`    // number of uses so far; counted only if Uses sets a limit
	Host    string     `json:"host,omitempty"`

	Name     string           `json:"name,omitempty"`
	Can      topology.Can     `json:"can,omitempty"`
	Apps     []string         `json:"apps,omitempty"`
	Set      string           `json:"set,omitempty"`
	Confined bool             `json:"confined,omitempty"`
	Grants   []topology.Grant `json:"grants,omitempty"`

	Created time.Time `json:"created,omitzero"` // creation time; tokens of earlier releases lack both Created and By
	By      string    `json:"by,omitempty"`
}

// Operator is the answer of GET /v1/operators/{id}: the holder of a valid token.
type Operator struct {
	ID      string     `json:"id"` // id of the operator's token
	Name    string     `json:"name"`
	Expires *time.Time `json:"expires"` // when the operator's token expires; null if never
	topology.Rights
	// Withheld maps app names to the reason why they can only be read even though the token lists the app. It applies only to
	// tokens that are restricted to unprivileged apps (TokenRequest.Confined).
	Withheld map[string]string `json:"withheld,omitempty"`
}
