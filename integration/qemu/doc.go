// Package qemu gives tests a host with a kernel of its own: Debian 13 or 12 with systemd, cgroup version 2
// alone and an ext4 root, under qemu's software emulation. It shows what the kernel of the machine
// that runs the tests cannot show.
//
//	g := qemu.Boot(t, qemu.Options{})   // skips t by name where it cannot
//	g.CopyIn(t, deb, "/root/ganglion.deb")
//	out, err := g.Run(ctx, "dpkg", "-i", "/root/ganglion.deb")
//
// A guest has one CPU, which is amd64 or arm64. It takes about a minute to boot, so CI boots none:
// make qemu runs the tests. Making its root tree has the same needs as package nspawn.
package qemu
