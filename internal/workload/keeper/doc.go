// Package keeper implements the keeper: a process that stops the copy of a singleton app when its lease expires, so that
// only one copy of a singleton runs (S4). The keeper is the copy's parent. It starts, restarts and stops the copy by
// CLOCK_BOOTTIME, independently of the agent. Run is that process, Client sends it requests, and Handle adapts it for
// drivers.
package keeper
