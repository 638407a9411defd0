// Package transfer copies a directory tree from one host to another while programs
// write into it. The host that wants the tree pulls it in passes: each pass
// fetches the changes since the one before, and a pass that begins after the last
// write is exact. DESIGN.md has the protocol and the reasons.
package transfer
