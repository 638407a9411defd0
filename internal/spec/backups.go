package spec

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// SecretsOfTarget returns the names of the secrets that the target uses, sorted.
func SecretsOfTarget(t intent.BackupTarget) []string {
	names := slices.AppendSeq([]string{t.Password, t.SSHKey}, maps.Values(t.Secrets))
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	slices.Sort(names)
	return slices.Compact(names)
}

// IsLocalTarget reports whether the repository is a local path, which each host resolves in its own file system.
func IsLocalTarget(t intent.BackupTarget) bool { return strings.HasPrefix(t.Repository, "/") }

// KeepCovers reports whether k keeps all backups that other keeps: none of its numbers is lower.
func KeepCovers(k intent.Keep, other intent.Keep) bool {
	return k.Last >= other.Last && k.Hourly >= other.Hourly && k.Daily >= other.Daily &&
		k.Weekly >= other.Weekly && k.Monthly >= other.Monthly && k.Yearly >= other.Yearly
}
