package peerapi

import "time"

// The lifetimes of tokens whose request has no TTL.
const (
	JoinTokenTTL     = 24 * time.Hour
	OperatorTokenTTL = 90 * 24 * time.Hour
)
