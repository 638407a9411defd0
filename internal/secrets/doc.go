// Package secrets encrypts the values of secrets and brings them to the hosts that need them.
//
// The Raft log holds each value encrypted with a data key of its own, and that key encrypted with
// a wrapping key. A [Vault] keeps the wrapping keys on each host with a Raft server. A [Cache]
// fetches the values that a host's copies use, and stores them encrypted with a key of that host.
//
// Keys and values are only ever pulled, over mutual TLS, so the sender always knows the receiver by
// its certificate. docs/internals/decisions/0009-secrets-are-versions.md has the reasons.
package secrets
