package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// TTLNever is the TokenRequest.TTL of a token that never expires.
const TTLNever = "never"

// The lifetimes of tokens whose request has no TTL.
const (
	JoinTokenTTL     = 24 * time.Hour
	OperatorTokenTTL = 90 * 24 * time.Hour
)

// TokenRequest is the body of POST /v1/tokens.
type TokenRequest struct {
	Role string `json:"role"`           // agent (the default), worker or operator
	TTL  string `json:"ttl,omitempty"`  // a duration, or TTLNever
	Uses int    `json:"uses,omitempty"` // 0: any number of hosts, or one login
	Host string `json:"host,omitempty"` // the only name under which a host may join

	// The following fields are for operators.

	Name string       `json:"name,omitempty"` // in history and events; empty: the token's id
	Can  topology.Can `json:"can,omitempty"`
	Apps []string     `json:"apps,omitempty"` // with neither these nor Set: the whole mesh
	Set  string       `json:"set,omitempty"`
	// Confined allows only declarations that give an app no privileges on a host.
	Confined bool `json:"confined,omitempty"`
}

// Token is a new token.
type Token struct {
	Token   string     `json:"token"`
	Role    string     `json:"role"`
	Expires *time.Time `json:"expires"`      // null: never
	ID      string     `json:"id,omitempty"` // empty if the leader is of an earlier release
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
	Expires *time.Time `json:"expires"` // null: never
	Uses    int        `json:"uses"`    // 0: any number
	Used    int        `json:"used"`    // counted only with Uses
	Host    string     `json:"host,omitempty"`

	Name     string       `json:"name,omitempty"`
	Can      topology.Can `json:"can,omitempty"`
	Apps     []string     `json:"apps,omitempty"`
	Set      string       `json:"set,omitempty"`
	Confined bool         `json:"confined,omitempty"`

	Created time.Time `json:"created,omitzero"` // unknown for tokens of earlier releases, as is By
	By      string    `json:"by,omitempty"`
}

// Operator is the answer of GET /v1/operators/{id}: the holder of a valid token.
type Operator struct {
	ID      string     `json:"id"` // of the token
	Name    string     `json:"name"`
	Expires *time.Time `json:"expires"` // null: never
	topology.Rights
	// Withheld maps each app that a confined token names, but does not cover, to the reason.
	Withheld map[string]string `json:"withheld,omitempty"`
}

// OperatorOf returns the operator of a token, with the apps that the token covers in state.
func OperatorOf(state *topology.State, t topology.PutToken) Operator {
	return Operator{ID: t.ID, Name: t.Terms.Operator, Rights: topology.RightsOf(state, t), Withheld: t.Terms.Rights.Withheld(state)}
}
