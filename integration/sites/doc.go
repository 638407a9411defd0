// Package sites follows docs/sites.md with real agents in two sites that WireGuard joins.
// Run it with make sites.
package sites
