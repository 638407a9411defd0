package vip

import (
	"time"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use MaxExpiryDelay.
const Late = MaxExpiryDelay

// Deprecated: Use SafeAddressLifetime.
func Lifetime(mustExpireWithin time.Duration) time.Duration {
	return SafeAddressLifetime(mustExpireWithin)
}

// Deprecated: Use InterfaceAddress.
type Present = InterfaceAddress
