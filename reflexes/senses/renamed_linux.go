package senses

// This file keeps the names that earlier releases exported.

// Deprecated: Use NewFileHandleUsage.
func NewLimits(cfg HostConfig) (Sense, error) { return NewFileHandleUsage(cfg) }
