// Package container runs a copy from an unpacked image. It mounts the copy's root file system in a mount namespace of its
// own, and starts processes there. Both drivers use it, and so does the helper process that supervises a singleton.
// DESIGN.md lists the mounts and their reasons.
package container

// Command is the first command-line argument that makes the ganglion binary run as the container launcher of a systemd
// unit. The second argument is the file with the Launch.
const Command = "enter"
