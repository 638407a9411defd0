package syntax

import "strings"

// PlaceholderFilesDir is the placeholder for the directory that holds the entries of App.Files with a relative path.
const PlaceholderFilesDir = "files.dir"

// LocalSource reports whether a File.Source or Volume.Source is still a local path. "ganglion apply" uploads such a path and
// replaces it with a digest.
func LocalSource(source string) bool { return source != "" && !strings.HasPrefix(source, "sha256:") }

// SourcePin returns the lookup key for a local path that was uploaded in advance with Mesh.PinSource. A live program runs on
// the leader and cannot read the client's files, so it finds the upload under this key.
func SourcePin(source string) string { return "source " + source }
