package netns

// This file keeps the names that earlier releases exported.

// Deprecated: Use Subnet.
type Place = Subnet
