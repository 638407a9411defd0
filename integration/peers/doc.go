// Package peers gives the same work to three hosts of ganglion, of Docker Swarm and of Nomad, and
// judges each side by requests from outside. It has only a benchmark, which make peers runs.
// docs/benchmarks.md describes the method.
package peers
