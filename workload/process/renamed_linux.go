package process

// This file keeps the names that earlier releases exported.

// Deprecated: Use ListFilesWithoutFsync.
func Unflushed(dir string) (paths []string) { return ListFilesWithoutFsync(dir) }
