package main

import (
	"runtime/debug"
	"strings"
)

// release is the number of this release. packaging/version.sh reads this line.
const release = "v0.7.0"

// version is set at build time by -ldflags "-X main.version=…".
var version = ""

// buildVersion returns the version of this binary: the one that the build set, else one from Go's
// build information.
func buildVersion() string {
	if version != "" {
		return version
	}
	var module string
	if info, ok := debug.ReadBuildInfo(); ok {
		module = info.Main.Version
	}
	return versionOfModule(module)
}

// versionOfModule derives the binary's version from the module version, for a plain go build that set none. Go reports
// v0.0.0-TIME-COMMIT for an untagged commit, and "(devel)" outside of version control.
func versionOfModule(module string) string {
	if module == "" || module == "(devel)" {
		return release + "-dev"
	}
	if timeAndCommit, untagged := strings.CutPrefix(module, "v0.0.0-"); untagged {
		return release + "-" + timeAndCommit
	}
	return module
}
