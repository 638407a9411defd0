// Package container runs a copy from an unpacked image, for both drivers and the keeper: it
// mounts the copy's root file system in a namespace of its own, and starts processes there.
// DESIGN.md has the mounts and their reasons.
package container

// Command is the first command-line argument that makes the ganglion binary run as the container launcher of a systemd
// unit. The second argument is the file with the Launch.
const Command = "enter"
