package vip

// This file keeps the names that earlier releases exported.

// Deprecated: Use AddressManager.
type Kernel = AddressManager
