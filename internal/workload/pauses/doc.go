// Package pauses pauses the processes of copies, for both drivers. A helper process (ganglion pause-guard) carries out each
// pause, so that the pause ends in time even if the agent dies or hangs. A Gate serializes the pauses of one copy with its
// starts, stops and commands.
package pauses
