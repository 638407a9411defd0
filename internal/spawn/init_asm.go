//go:build linux && (amd64 || arm64)

package spawn

// initCode is the whole program of an init. It never runs in this process.
func initCode() //nolint:unused // initAddress refers to it

// initAddress returns the first instruction of initCode. A func value would lead to a wrapper.
func initAddress() *[initSize]byte
