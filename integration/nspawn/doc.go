// Package nspawn gives tests hosts with a real systemd as PID 1: Debian
// bookworm, booted by systemd-nspawn in a network namespace of its own, on the
// machine that runs the tests.
//
//	h := nspawn.Boot(t, nspawn.Options{})   // skips t by name where it cannot
//	h.CopyIn(t, binary, "/usr/local/bin/ganglion", 0o755)
//	out, err := h.Run(ctx, "systemctl", "is-system-running")
//
// A host boots in a second or two. When the test ends, the host is powered off, and its disk,
// namespace and mounts are removed. The next test run removes the leftovers of a killed one.
//
// It needs root on Linux, systemd-container and debootstrap (make deps installs
// them), and once a Debian mirror. The image
// is made once a machine, in $GANGLION_TEST_CACHE or /var/cache/ganglion-test,
// and never changed: each host writes to an overlay of its own. Options.Packages
// adds a second image beside it.
//
// Where PID 1 of the machine has no cgroup v2 controllers, neither has the host:
// limits are accepted there and not enforced.
package nspawn
