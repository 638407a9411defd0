//go:build linux && (amd64 || arm64)

package spawn

// initCode is the machine code of the minimal init, which is process 1 of a container. buildInitELF copies it into an
// executable; it never runs in this process.
func initCode() //nolint:unused // initAddress refers to it

// initAddress returns the address of the first instruction of initCode. A func value would point to a wrapper instead.
func initAddress() *[initSize]byte
