package appfiles

// This file keeps the names that earlier releases exported.

// Deprecated: Use DeclaredFile.
type Item = DeclaredFile

// Deprecated: Use FileOwnerInImage.
func OwnerIn(image, name string) (Owner, error) { return FileOwnerInImage(image, name) }

// Deprecated: Use FilesDir.
type Place = FilesDir

// Deprecated: Use ModifiedSinceWrite.
func (d FilesDir) Changed(declared DeclaredFile) bool { return d.ModifiedSinceWrite(declared) }

// Deprecated: Use DirectAccessDir.
func (d FilesDir) OpenDir() string { return d.DirectAccessDir() }
