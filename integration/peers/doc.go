// Package peers gives the same work to three hosts of ganglion, of Docker Swarm and of Nomad, and
// judges each side by requests from outside. It has only a benchmark, which make peers runs.
// docs/benchmarks.md describes the method.
//
// SIDES chooses the sides, as in SIDES='process|swarm'. The side "release" runs the baseline, an earlier release that no row
// may fall behind. table.losses has the bounds at which the benchmark fails, and each row has its allowance for noise.
// TESTFLAGS=-idle=4m lengthens the idle measurements, and adds a row with the bytes written to the block devices.
//
// Each host has its own copy of the orchestrator's binaries, so that the hosts share no pages in memory. Its /var/lib is
// ext4 on a loop device. A lost host keeps all that it has written. It loses its link just before the first request,
// because a request that is under way on that host fails on any side.
package peers
