//go:build !linux

package vip

import (
	"context"
	"errors"
	"net/netip"
	"time"
)

// AddressManager is a stub for systems other than Linux.
type AddressManager struct{}

var errLinux = errors.New("addresses are taken over on Linux alone")

// List returns no addresses.
func (AddressManager) List() ([]InterfaceAddress, error) { return nil, errLinux }

// Watch reports no changes.
func (AddressManager) Watch(context.Context, func()) error { return errLinux }

// Put puts no address anywhere.
func (AddressManager) Put(string, netip.Prefix, time.Duration) error { return errLinux }

// Remove has nothing to remove.
func (AddressManager) Remove(string, netip.Prefix) error { return nil }

// Announce announces nothing.
func (AddressManager) Announce(string, netip.Addr) error { return errLinux }

// Busy reports false.
func (AddressManager) Busy(netip.Addr) bool { return false }
