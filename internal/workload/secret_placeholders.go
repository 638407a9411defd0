package workload

import (
	"slices"
	"strings"
)

// placeholderDelimiter encloses the name in a SecretPlaceholder. It is NUL, which no argument of a program can contain.
const placeholderDelimiter = "\x00"

// SecretPlaceholder returns the placeholder that stands for a secret in a command's arguments. It keeps the value out of any Spec
// that is stored on disk. The driver substitutes the value just before the exec; see Spec.ExpandSecrets.
func SecretPlaceholder(name string) string { return placeholderDelimiter + name + placeholderDelimiter }

// HasSecretPlaceholder reports whether text holds a SecretPlaceholder.
func HasSecretPlaceholder(text string) bool { return strings.Contains(text, placeholderDelimiter) }

// ReplaceSecretPlaceholders returns text with each SecretPlaceholder replaced by what the callback returns for the secret's name.
func ReplaceSecretPlaceholders(text string, replacement func(name string) string) string {
	parts := strings.Split(text, placeholderDelimiter)
	for i := 1; i < len(parts); i += 2 {
		parts[i] = replacement(parts[i])
	}
	return strings.Join(parts, "")
}

// ExpandSecrets returns text with each SecretPlaceholder replaced by the secret's value. If s lacks a secret, its marker stays, and the
// marker's NUL bytes make the exec fail.
func (s Spec) ExpandSecrets(text string) string {
	return ReplaceSecretPlaceholders(text, func(name string) string {
		if i := slices.IndexFunc(s.Secrets, func(x Secret) bool { return x.Name == name }); i >= 0 {
			return string(s.Secrets[i].Value)
		}
		return SecretPlaceholder(name)
	})
}

// ExpandSecretsInArgs returns a command's arguments with each secret's placeholder replaced by its value.
func (s Spec) ExpandSecretsInArgs(args []string) []string {
	args = slices.Clone(args)
	for i := range args {
		args[i] = s.ExpandSecrets(args[i])
	}
	return args
}
