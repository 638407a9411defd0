// Package peerapi has the requests and answers that only agents exchange: reports, leases, permits, secrets and probes.
package peerapi
