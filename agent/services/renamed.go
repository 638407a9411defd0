package services

import (
	"log/slog"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use ServiceDirectory.
type Directory = ServiceDirectory

// Deprecated: Use HostSettings.
type Host = HostSettings

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use NewServiceDirectory.
func NewDirectory() *ServiceDirectory { return NewServiceDirectory() }

// Deprecated: Use OpenNamesTableCache.
func OpenReplica(path string, log *slog.Logger) (*NamesTableCache, error) {
	return OpenNamesTableCache(path, log)
}

// Deprecated: Use RemoveNetworkSetup.
func Remove(host HostSettings) error { return RemoveNetworkSetup(host) }

// Deprecated: Use NamesTableCache.
type Replica = NamesTableCache
