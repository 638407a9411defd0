// Package container runs a copy from an unpacked image, for both drivers and the keeper: it
// mounts the copy's root file system in a namespace of its own, and starts processes there.
// DESIGN.md has the mounts and their reasons.
package container

// Command is the first argument by which a binary of the project is asked to be the launcher of
// a systemd unit. The second is the file of a Launch.
const Command = "enter"
