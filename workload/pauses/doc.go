// Package pauses pauses the processes of copies for both drivers. A guard process carries out
// each pause, so that it ends in time whatever becomes of the agent. A Gate orders the pauses of
// one copy with its starts, stops and commands.
package pauses
