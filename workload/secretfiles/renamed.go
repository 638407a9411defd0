package secretfiles

// This file keeps the names that earlier releases exported.

// Deprecated: Use WorldReadableDirPath.
func OpenDir(secretsDir string) string { return WorldReadableDirPath(secretsDir) }

// Deprecated: Use CandidateSecretDirs.
func Roots(dataDir string, isPrimaryAgent bool) []string {
	return CandidateSecretDirs(dataDir, isPrimaryAgent)
}
