//go:build !linux

package vip

import (
	"context"
	"errors"
	"net/netip"
	"time"
)

// Kernel is a stub for systems other than Linux.
type Kernel struct{}

var errLinux = errors.New("addresses are taken over on Linux alone")

// List returns no addresses.
func (Kernel) List() ([]Present, error) { return nil, errLinux }

// Watch reports no changes.
func (Kernel) Watch(context.Context, func()) error { return errLinux }

// Put puts no address anywhere.
func (Kernel) Put(string, netip.Prefix, time.Duration) error { return errLinux }

// Remove has nothing to remove.
func (Kernel) Remove(string, netip.Prefix) error { return nil }

// Announce announces nothing.
func (Kernel) Announce(string, netip.Addr) error { return errLinux }

// Busy reports false.
func (Kernel) Busy(netip.Addr) bool { return false }
