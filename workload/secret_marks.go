package workload

import (
	"slices"
	"strings"
)

// markDelimiter encloses the name in a SecretMark. It is NUL, which no argument of a program can contain.
const markDelimiter = "\x00"

// SecretMark returns the placeholder that stands for a secret in a command's arguments. It keeps the value out of any Spec
// that is stored on disk. The driver substitutes the value just before the exec; see Spec.Reveal.
func SecretMark(name string) string { return markDelimiter + name + markDelimiter }

// HasSecretMark reports whether text holds a SecretMark.
func HasSecretMark(text string) bool { return strings.Contains(text, markDelimiter) }

// ReplaceMarks returns text with each SecretMark replaced by what the callback returns for the secret's name.
func ReplaceMarks(text string, with func(name string) string) string {
	parts := strings.Split(text, markDelimiter)
	for i := 1; i < len(parts); i += 2 {
		parts[i] = with(parts[i])
	}
	return strings.Join(parts, "")
}

// Reveal returns text with each SecretMark replaced by the secret's value. If s lacks a secret, its marker stays, and the
// marker's NUL bytes make the exec fail.
func (s Spec) Reveal(text string) string {
	return ReplaceMarks(text, func(name string) string {
		if i := slices.IndexFunc(s.Secrets, func(x Secret) bool { return x.Name == name }); i >= 0 {
			return string(s.Secrets[i].Value)
		}
		return SecretMark(name)
	})
}

// RevealAll returns a command's arguments with each secret's placeholder replaced by its value.
func (s Spec) RevealAll(words []string) []string {
	words = slices.Clone(words)
	for i := range words {
		words[i] = s.Reveal(words[i])
	}
	return words
}
