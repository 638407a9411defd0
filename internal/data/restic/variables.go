package restic

import (
	"slices"
	"strings"
)

// IsStorageVariable reports whether name is an environment variable from which restic takes the credentials or certificates
// of a storage.
func IsStorageVariable(name string) bool {
	prefixes := []string{"AWS_", "MINIO_", "B2_", "AZURE_", "GOOGLE_", "OS_", "ST_", "RCLONE_", "RESTIC_AWS_", "RESTIC_REST_", "RESTIC_TLS_"}
	isWord := strings.Trim(strings.ToUpper(name), "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") == ""
	return name == "RESTIC_CACERT" || isWord && slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) })
}
