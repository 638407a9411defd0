// Package flows lists and deletes the entries of the kernel's conntrack table. The functions of vishvananda/netlink do not
// serve here: they cannot read one entry, and they delete by the original tuple, which can hit a later connection.
package flows
